package shellword

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestLine(t *testing.T) {
	for _, c := range []struct {
		line Line
		want string
	}{
		{Command("holdfast start", "web"), `holdfast start web`},
		{Command("", "/opt/my tools/holdfast", "status"), `'/opt/my tools/holdfast' status`},
		{Command("holdfast restore").Flag("--claim", "a/b").Flag("--overwrite").Arg("BACKUP"), `holdfast restore --claim a/b --overwrite BACKUP`},
		{Command("tar").Flag("--exclude=", "./a b").Flag("-C", "-x"), `tar --exclude='./a b' -C -x`},
		{Command("kubectl patch").Flag("-p", `{"a":"b"}`), `kubectl patch -p '{"a":"b"}'`},
		{Command("cp", "/données", ""), `cp '/données' ''`},
		{Command("kubectl delete", "pod", "--all", "b").Flag("-n", "a"), `kubectl delete pod -n a -- --all b`},
		{Command("cat", "-a").Pipe(Command("tee", "-b")), `cat -- -a | tee -- -b`},
		{Command("cat", "a\n'\u202e"), `cat $'a\012\047\342\200\256'`},
		{Command("cat", `a" or "reboot`), `cat $'a\042 or \042reboot'`},
	} {
		want := c.want + ` "` + c.want + `"`
		if got := fmt.Sprintf("%s %[1]q", c.line); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

var hostileWords = []string{
	"", " ", "a b", "a;touch marker", "$(touch marker)", "`touch marker`", "a|touch marker", "a&&touch marker", ">marker",
	"'", "';touch marker;'", `\';touch marker;#`, `"`, `";touch marker;"`, `\`, "$'", "$HOME", "~", "*", "{a,b}", "!!", "#a",
	"a\ntouch marker", "\n';touch marker;'", "\n\\';touch marker;#", "a\n", "\r", "\t", "\x1b[2K", "\x017", "\x7f", "\xff", "\u202e", "é",
}

// paste runs a command that has a word as an operand and as the value of a flag, and returns those two as the
// program has received them. It fails the test if the word has any other effect.
func paste(t *testing.T, shell, word string) []string {
	t.Helper()
	if _, err := exec.LookPath(shell); err != nil {
		t.Fatal(err)
	}
	line := Command(`printf '%s\0'`).Flag("--flag=", word).Arg(word).String()
	if !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
		t.Fatalf("%q has a character that a screen does not show", line)
	}

	cmd := exec.CommandContext(t.Context(), shell, "-c", line)
	cmd.Dir = t.TempDir()
	out, err := cmd.Output()
	if files, _ := os.ReadDir(cmd.Dir); err != nil || len(files) > 0 {
		t.Fatalf("%s: got error %v and files %v, want none", line, err, files)
	}
	args := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	if strings.HasPrefix(word, "-") && len(args) == 3 && args[1] == "--" {
		args = slices.Delete(args, 1, 2)
	}
	if len(args) != 2 {
		t.Fatalf("%s: got the arguments %q, want two", line, args)
	}
	return args
}

// FuzzPaste checks with a real shell that a word arrives unchanged.
func FuzzPaste(f *testing.F) {
	for _, word := range hostileWords {
		f.Add(word)
	}
	f.Fuzz(func(t *testing.T, word string) {
		if strings.Contains(word, "\x00") || len(word) > 4096 {
			t.Skip("no argument can be this word")
		}
		if got, want := paste(t, "bash", word), []string{"--flag=" + word, word}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Debian's sh has no $'...'. A word may differ there, but stays one word.
func TestPasteIntoOlderShell(t *testing.T) {
	for _, word := range hostileWords {
		paste(t, "sh", word)
	}
}
