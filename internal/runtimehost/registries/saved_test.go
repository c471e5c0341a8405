package registries

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCredentialFilesAsSaved(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	for valid, cfg := range map[string]Config{
		"configs:\n  a.test:\n    auth:\n      username: ann\n      password: hunter2\n":       {RegistriesFile: file},
		"{\"auths\": {\"a.test\": {\n\"username\": \"ann\",\n\"password\": \"hunter2\"\n}}}\n": {DockerConfigFile: file},
	} {
		check := func(text string) error {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return cfg.CheckFiles("images")
		}
		for form, text := range testkit.Pasted(valid) {
			if err := check(text); err != nil && !strings.Contains(err.Error(), "JSON has no comments") {
				t.Errorf("%s: %v", form, err)
			}
		}
		for _, text := range testkit.Typos(valid) {
			if err := check(text); strings.Contains(fmt.Sprint(err), testkit.Marker) {
				t.Errorf("%q: got %v", text, err)
			}
		}
	}
}
