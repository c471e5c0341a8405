package cri

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSeccompProfileAsSaved(t *testing.T) {
	const valid = "{\n\"defaultAction\": \"SCMP_ACT_LOG\"\n}\n"
	forms := testkit.Pasted(valid)
	forms["trailing comma"] = strings.Replace(valid, "\n}", ",\n}", 1)
	forms["empty"] = ""
	remedies := map[string]string{
		"byte order mark": "as UTF-8", "UTF-16LE": "as UTF-8", "UTF-16BE": "as UTF-8",
		"comment": "line 1", "trailing comma": "line 3", "empty": "line 1",
	}
	profile := filepath.Join(t.TempDir(), "profile.json")
	cause := errors.New("decoding seccomp profile failed")
	for form, text := range forms {
		if err := os.WriteFile(profile, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := explainSeccomp(cause, profile)
		got, want := strings.TrimPrefix(err.Error(), cause.Error()), remedies[form]
		if !errors.Is(err, cause) || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %v, want %q", form, err, want)
		}
	}
}
