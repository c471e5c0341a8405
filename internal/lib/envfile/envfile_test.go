package envfile

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestParse(t *testing.T) {
	for line, want := range map[string]string{
		`A=`:                  "",
		`export  A = "x y"`:   "x y",
		`A="abc" # "a note"`:  "abc",
		`A='a # b'	# it's ok`: "a # b",
		`A="a" #b"`:           `a" #b`,
		`A="a"b"`:             `a"b`,
		`A="$B\n"`:            `$B\n`,
		`A=a#b$C\`:            `a#b$C\`,
		`A=a # b`:             "a # b",
		`A="a`:                `"a`,
	} {
		for form, text := range testkit.Pasted(line + "\n") {
			got, err := Parse("f", []byte(text))
			if err != nil || len(got) != 1 || got[0].Name != "A" || got[0].Value != want {
				t.Errorf("%s, %s: got %q, %v; want %q", line, form, got, err, want)
			}
		}
	}
}

func TestErrorsQuoteNoSecret(t *testing.T) {
	for _, text := range testkit.Typos("A=hunter2=\nB=\"hunter2\"\n") {
		_, err := Parse("f", []byte(text))
		_, errSystemd := ParseSystemd("f", []byte(text))
		if got := fmt.Sprint(err, errSystemd); strings.Contains(got, testkit.Marker) {
			t.Errorf("%q: got %s", text, got)
		}
	}
}

// FuzzParse checks that every value is a literal part of its file.
func FuzzParse(f *testing.F) {
	f.Add([]byte("A='$1' # b\nB=Gr\xfcn"))
	f.Fuzz(func(t *testing.T, data []byte) {
		variables, _ := Parse("f", data)
		for _, v := range variables {
			if !bytes.Contains(textfile.DecodeVerbatim(data), []byte(v.Value)) {
				t.Errorf("%q has no value %q", data, v.Value)
			}
		}
	})
}
