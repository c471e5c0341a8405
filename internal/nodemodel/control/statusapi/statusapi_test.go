package statusapi

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestExcerpt(t *testing.T) {
	const (
		pod      = "kind: Pod\nspec:\n  imag: web\n"
		secret   = "kind: Secret\nstringData:\n  password: hunter2\n"
		withheld = "(withheld)"
	)
	for name, tc := range map[string]struct {
		text string
		line int
		want string
	}{
		"a pod":                     {pod, 3, "  imag: web"},
		"a pod beside a Secret":     {secret + "---\n" + pod, 7, "  imag: web"},
		"metadata is not data":      {"kind: Pod\nmetadata:\n  nam: web\n", 3, "  nam: web"},
		"a ConfigMap":               {"kind: ConfigMap\ndata:\n  port: 80\n", 3, "  port: 80"},
		"a Secret":                  {pod + "---\n" + secret, 7, withheld},
		"a Secret in JSON":          {`{"kind":"Secret","dat":{"password":"hunter2"}}`, 1, withheld},
		"a misspelled kind":         {"kind: Secert\ndata:\n  password: hunter2\n", 3, withheld},
		"a missing separator":       {"kind: ConfigMap\n" + secret, 4, withheld},
		"a misplaced separator":     {secret + "---\n  pin: 1234\n", 5, withheld},
		"a Secret in a List":        {"kind: List\nitems:\n- {kind: Secret, data: {a: b}}\n", 3, withheld},
		"a generated Secret":        {"kind: Kustomization\nsecretGenerator:\n- literals: [a=b]\n", 3, withheld},
		"an environment variable":   {"kind: Pod\nenv: [{name: PIN, value: 1234}]\n", 2, withheld},
		"a misspelled value":        {"env:\n- name: PIN\n\n# note\n  valeu: 1234\n", 5, withheld},
		"env as a mapping":          {"- name: a\n  env:\n    PIN: 1234\n", 3, withheld},
		"env as strings":            {"- env:\n  - A=1\n  - PIN=1234\n", 3, withheld},
		"arguments":                 {"args: [--pin, 1234]\n", 1, withheld},
		"a script":                  {"command:\n- |\n  login 1234\n", 3, withheld},
		"a field after env":         {"- env:\n  - name: A\n  imag: web\n", 3, "  imag: web"},
		"the file has become short": {pod, 9, ""},
		"a long line":               {strings.Repeat("x", 1000), 1, strings.Repeat("x", maxExcerpt) + "…"},
	} {
		t.Run(name, func(t *testing.T) {
			report := control.Report{Problems: []health.Problem{{File: "a.yaml", Line: tc.line}}}
			p := New(report, nil, func(string, string) string { return tc.text }).Problems[0]
			got := p.Text
			if p.Withheld {
				got += withheld
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestReadFile(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "manifests")
	if err := os.CopyFS(root, fstest.MapFS{"manifests/a.yaml": {Data: []byte("a\r\nb")}, "private": {Data: []byte("key")}}); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		"a.yaml": "a\nb", filepath.Join(dir, "a.yaml"): "a\nb", "missing.yaml": "", "../private": "", filepath.Join(root, "private"): "",
	} {
		if got := ReadFile(dir, file); got != want {
			t.Errorf("ReadFile(%q) = %q, want %q", file, got, want)
		}
	}
}
