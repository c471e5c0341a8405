package systemdunit

import (
	"io/fs"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const shownUnit = `ExecStart={ path=/usr/bin/holdfast ; argv[]=/usr/bin/holdfast up --dir=${DIR}/$$ $ARGS ; ignore_errors=no ; start_time=[n/a] ; status=0/0 }
Environment=ARGS=-v "DIR=/a b"
EnvironmentFiles=/etc/default/holdfast (ignore_errors=yes)
EnvironmentFiles=/absent (ignore_errors=yes)
WorkingDirectory=
`

func commandWith(shown, environmentFile string) (Command, error) {
	return parseCommand(shown, func(path string) ([]byte, error) {
		if path != "/etc/default/holdfast" {
			return nil, fs.ErrNotExist
		}
		return []byte(environmentFile), nil
	})
}

func TestParseCommand(t *testing.T) {
	for file, want := range map[string][]string{
		"":                                    {"-v"},
		"#ARGS=a\n\n ; it's a comment":        {"-v"},
		`ARGS="a"b`:                           {"ab"},
		"ARGS=":                               {},
		"ARGS=a\nARGS = --root-dir /srv \r\n": {"--root-dir", "/srv"},
		`ARGS="--config '/a b' \"c d\" $e"`:   {"--config", "/a b", "c d", "$e"},
		"ARGS='a\nb'\nOTHER=c":                {"a", "b"},
		"ARGS=a \\\n  b\nOTHER=\"c\\\nd\"\n":  {"a", "b"},
	} {
		got, err := commandWith(shownUnit, file)
		if err != nil || got.Dir != "/" {
			t.Errorf("%q: got %v, %v", file, got, err)
		}
		if diff := cmp.Diff(got.Args, append([]string{"/usr/bin/holdfast", "up", "--dir=/a b/$"}, want...)); diff != "" {
			t.Errorf("%q (-got +want):\n%s", file, diff)
		}
	}
	for _, file := range []string{`ARGS="a`, "export ARGS=a"} {
		if got, err := commandWith(shownUnit, file); err == nil {
			t.Errorf("%q: got %v, want an error", file, got)
		}
	}
	if got, err := commandWith("WorkingDirectory=\n", ""); err == nil {
		t.Errorf("without ExecStart: got %v, want an error", got)
	}
}

func FuzzParseCommand(f *testing.F) {
	f.Add(shownUnit, "# a\nARGS=\"b \\\n'c d'\"\n")
	f.Fuzz(func(t *testing.T, shown, file string) {
		if got, err := commandWith(shown, file); err == nil && got.Dir == "" {
			t.Errorf("got %v, which has no working directory", got)
		}
	})
}
