package remedytext

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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
		`see "holdfast logs web", or "kubectl get pods"`:     `see <holdfast logs web>, or <kubectl get pods>`,
		`first run "kubectl patch -p '{"a":"b"}'"`:           `first run <kubectl patch -p '{"a":"b"}'>`,
		`run "cp 'it'\''s' $'/a\012b'"`:                      `run <cp 'it'\''s' $'/a\012b'>`,
		`set "true" on it, and run "/sbin/tool -x | tee /a"`: `set "true" on it, and run </sbin/tool -x | tee /a>`,
		`"mkdir /b && find /a -exec mv -t /b {} +"`:          `<mkdir /b && find /a -exec mv -t /b {} +>`,
	} {
		if got := join(Split(remedy), ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSplitLeavesText(t *testing.T) {
	for _, remedy := range []string{
		`set "replicas" to 1, or "automaticRollback: true"`,
		`the disk is absent: mount it again`,
		`copy /data/run: holdfast uninstall --yes`,
		// Earlier releases did not quote fields.
		`see "holdfast kubectl describe job a;touch /marker -n b"`,
		`see "holdfast kubectl describe job $(touch /marker) -n b"`,
		"see \"holdfast kubectl describe job `touch /marker` -n b\"",
		`see "holdfast kubectl describe job a >/marker -n b"`,
		"run \"cp '/a\nb' /c\"",
	} {
		if got := join(Split(remedy), ""); got != remedy {
			t.Errorf("got %s, want no command", got)
		}
	}
}

func TestLines(t *testing.T) {
	for remedy, want := range map[string]string{
		`set "replicas" to 1, and run "holdfast restart"`:                                ``,
		`it needs "holdfast image load FILE", and a name that "holdfast image ls" shows`: ``,
		`run "holdfast stop db", "cp -a /a/. /b", "holdfast start db" (a note)`:          `run|<holdfast stop db>|<cp -a /a/. /b>|<holdfast start db>|(a note)`,
		`run "mount /a", "mount /b"; or run "holdfast start db --without-data"`:          `run|<mount /a>|<mount /b>|or run|<holdfast start db --without-data>`,
		`"echo '{a: b, c: d}' | holdfast kubectl create -f -", "tar -cC /a"`:             `<echo '{a: b, c: d}' | holdfast kubectl create -f ->|<tar -cC /a>`,
	} {
		if got := join(Lines(remedy), "|"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// FuzzSplit checks that free text, in a command or in the sentence around it, neither adds a command nor changes one.
func FuzzSplit(f *testing.F) {
	for _, text := range []string{"", "web", `"holdfast uninstall --yes"`, `a", "touch /marker", "b`, `'"`, `"cp '`, "a\nb", "\xff", "-f", `\`, "é"} {
		f.Add(text, text)
	}
	f.Fuzz(func(t *testing.T, prose, arg string) {
		prose = string(shellword.Remedyf("%s", prose))
		command := shellword.Command("holdfast start", arg).Flag("--claim=", arg)
		want := []Part{{Text: prose}, {Text: command.String(), IsCommand: true}, {Text: prose}}
		if got := Split(prose + command.Quoted() + prose); !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}
