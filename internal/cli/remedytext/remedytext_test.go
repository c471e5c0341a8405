package remedytext

import (
	"strings"
	"testing"
)

// join marks the commands with angle brackets.
func join(parts []Part, separator string) string {
	var texts []string
	for _, part := range parts {
		if part.IsCommand {
			part.Text = "<" + part.Text + ">"
		}
		texts = append(texts, part.Text)
	}
	return strings.Join(texts, separator)
}

func TestSplit(t *testing.T) {
	for remedy, want := range map[string]string{
		`set "replicas" to 1`:                              `set "replicas" to 1`,
		`the disk is absent: mount it again`:               `the disk is absent: mount it again`,
		`see "holdfast logs web", or "kubectl get pods"`:   `see <holdfast logs web>, or <kubectl get pods>`,
		`first run: holdfast kubectl patch -p '{"a":"b"}'`: `first run: <holdfast kubectl patch -p '{"a":"b"}'>`,
		`run "mkdir -p '/a "b"'", and "cp 'it'\''s' /c"`:   `run <mkdir -p '/a "b"'>, and <cp 'it'\''s' /c>`,
	} {
		if got := join(Split(remedy), ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestLines(t *testing.T) {
	for remedy, want := range map[string]string{
		`set "replicas" to 1, and run "holdfast restart"`:                         ``,
		`run "holdfast stop db", "cp -a /a/. /b", "holdfast start db" (a note)`:   `run|<holdfast stop db>|<cp -a /a/. /b>|<holdfast start db>|(a note)`,
		`run "mount /a"; or, to give up, run: holdfast start db --without-data`:   `run|<mount /a>|or, to give up, run:|<holdfast start db --without-data>`,
		`"echo '{a: b, c: d}' | holdfast kubectl create -f -", then "tar -cC /a"`: `<echo '{a: b, c: d}' | holdfast kubectl create -f ->|then|<tar -cC /a>`,
	} {
		if got := join(Lines(remedy), "|"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
