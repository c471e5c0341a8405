package envfile

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEnvironmentFile(t *testing.T) {
	for text, want := range map[string][]string{
		`A="--a=1 --b"`:                          {"--a=1", "--b"},
		"# c\r\n; c\r\n\r\n A = --a=1  --b \r\n": {"--a=1", "--b"},
		"A=\"--a \\\n  --b\n--c\"\n":             {"--a", "--b", "--c"},
		"A=--a \\\n--b":                          {"--a", "--b"},
		`A='--a="x y" --b=$c'`:                   {"--a=x y", "--b=$c"},
		`A=--a="x<1,y<2" --b=""`:                 {"--a=x<1,y<2", "--b="},
		`A="--a=\"x y\""`:                        {"--a=x y"},
		"A=":                                     nil,
	} {
		variables, err := ParseSystemd("f", []byte(text))
		if err != nil || len(variables) != 1 || variables[0].Name != "A" {
			t.Errorf("%q: got %q, %v, want the variable A", text, variables, err)
			continue
		}
		if diff := cmp.Diff(variables[0].Args(), want); diff != "" {
			t.Errorf("%q: got (-), want (+):\n%s", text, diff)
		}
	}
	for text, want := range map[string]string{
		"\nexport A=--a":   `f:2: systemd skips the variable`,
		"\ufeffA=--a":      "byte order mark",
		"A=--a\n  --b":     "f:2: systemd skips a line",
		"A=\"--a\nB=--b\n": "f:1: A: a quote is not closed",
		"A\x00=\x00":       "only UTF-8",
	} {
		if _, err := ParseSystemd("f", []byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// FuzzEnvironmentFile checks that a parsed value is read the same after quoting.
func FuzzEnvironmentFile(f *testing.F) {
	f.Add("A=\"--a \\\n--b\" 'c' d\\\\\nB='\n")
	f.Fuzz(func(t *testing.T, text string) {
		variables, _ := ParseSystemd("f", []byte(text))
		for _, v := range variables {
			quoted := v.Name + `="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(v.Value) + `"`
			again, err := ParseSystemd("f", []byte(quoted))
			if err != nil || len(again) != 1 || !cmp.Equal(again[0].Args(), v.Args()) {
				t.Errorf("%s is read as %q, %v, want %q", quoted, again, err, v.Value)
			}
		}
	})
}
