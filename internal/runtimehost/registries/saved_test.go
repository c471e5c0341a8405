package registries

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/util/cert"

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

func TestPasswordFileAsSaved(t *testing.T) {
	// Spaces may belong to a password. The node warns about them.
	verbatim := map[string]string{"indented": "    a#b", "trailing spaces": "a#b  "}
	for form, text := range testkit.Pasted("a#b\n") {
		got, err := Credential{PasswordFile: put(t, t.TempDir(), "password", text, 0o600)}.password()
		if want := cmp.Or(verbatim[form], "a#b"); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", form, got, err, want)
		}
	}
}

// containerd reads these files itself, so a form that it cannot read must be reported with its cause.
func TestMirrorCertificatesAsSaved(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("a.test", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := pem.Decode(chain)
	clean := map[string][]byte{"ca": pem.EncodeToMemory(leaf), "cert": pem.EncodeToMemory(leaf), "key": key}
	unreadable := []string{"byte order mark", "UTF-16LE", "UTF-16BE", "indented"}
	for name, content := range clean {
		dir := t.TempDir()
		write := func(name string) string { return put(t, dir, name, string(clean[name]), 0o600) }
		cfg := Config{Mirrors: []Mirror{{"a.test", []Endpoint{{
			URL: "https://b.test", CAFile: write("ca"), ClientCertFile: write("cert"), ClientKeyFile: write("key"),
		}}}}}
		for form, text := range testkit.Pasted(string(content)) {
			file := put(t, dir, name, text, 0o600)
			want := "<nil>"
			if slices.Contains(unreadable, form) {
				want = file + " is not plain PEM"
			}
			if err := cfg.CheckFiles("images"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: %s: got %v, want %s", name, form, err, want)
			}
		}
	}
}

func TestKeyInPlaceOfKeyFile(t *testing.T) {
	cfg := Config{RegistriesFile: put(t, t.TempDir(), "file", "configs: {a: {tls: {cert_file: /dev/null, key_file: hunter2}}}", 0o600)}
	if got := fmt.Sprint(cfg.CheckFiles("images")); !strings.Contains(got, "key_file") || strings.Contains(got, testkit.Marker) {
		t.Errorf("got %s", got)
	}
}
