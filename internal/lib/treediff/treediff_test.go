package treediff

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func TestDifferences(t *testing.T) {
	const setup = "mkdir -p old/dir old/empty; echo rows >old/dir/table; ln -s dir old/link; mkfifo old/fifo; touch -d 2020-01-01 old/dir/table; cp -a old new; "
	for name, tc := range map[string]struct{ script, missing, foreign string }{
		"a copy":                      {script: "true"},
		"other times":                 {script: "touch new/dir/table"},
		"other modes":                 {script: "chmod 600 new/dir/table"},
		"a further file":              {script: "touch new/extra", foreign: "extra"},
		"a later write":               {script: "echo ROWS >old/dir/table", missing: "dir/table"},
		"a write to the copy":         {script: "echo ROWS >new/dir/table", missing: "dir/table", foreign: "dir/table"},
		"an interrupted copy":         {script: "printf ro >new/dir/table", missing: "dir/table"},
		"no empty directory":          {script: "rmdir new/empty", missing: "empty"},
		"another target":              {script: "ln -sfn empty new/link", missing: "link", foreign: "link"},
		"a link for a directory":      {script: "rm -r new/dir; ln -s ../old/dir new/dir", missing: "dir", foreign: "dir"},
		"a link to the copy":          {script: "mv new disk; ln -s disk new"},
		"no copy has only few names":  {script: "rm -r new", missing: "dir empty fifo"},
		"no original":                 {script: "rm -r old new/dir new/empty new/fifo", foreign: "link"},
		"skipped paths":               {script: "mkdir -p old/a/skipped; touch old/a/skipped/file old/.top new/.top2"},
		"a sibling of a skipped path": {script: "mkdir -p old/a/skipped; touch old/a/file", missing: "a/file"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, dir, setup+tc.script)
			pair := Pair{Original: dir + "/old", Copy: dir + "/new", Skip: []string{"a/skipped"}, SkipTop: func(name string) bool { return name[0] == '.' }}
			if got, err := pair.Missing(t.Context()); err != nil || strings.Join(got, " ") != tc.missing {
				t.Errorf("missing: got %q (%v), want %q", got, err, tc.missing)
			}
			if got, err := pair.Foreign(t.Context()); err != nil || strings.Join(got, " ") != tc.foreign {
				t.Errorf("foreign: got %q (%v), want %q", got, err, tc.foreign)
			}
		})
	}
}

func TestDeleted(t *testing.T) {
	const setup = "mkdir -p old/spool; touch old/spool/mail old/table; touch -d 2020-01-01 old old/spool; cp -a old new; "
	for name, tc := range map[string]struct{ script, want string }{
		"a deleted file":                 {"rm old/spool/mail", "spool/mail"},
		"a deleted directory":            {"rm -r old/spool", "spool"},
		"a temporary file":               {"touch old/lock; rm old/lock", ""},
		"a file that is added to a copy": {"touch new/extra", ""},
		"a copy among other files":       {"rm -r new; mkdir new; touch new/other; cp -a old/. new", ""},
		"a deletion in another place":    {"touch new/extra old/spool", ""},
	} {
		dir := t.TempDir()
		shell(t, dir, setup+tc.script)
		if got, err := (Pair{Original: dir + "/old", Copy: dir + "/new"}).Deleted(t.Context()); err != nil || strings.Join(got, " ") != tc.want {
			t.Errorf("%s: got %q (%v), want %q", name, got, err, tc.want)
		}
	}
}

// TestEveryWriteIsFound changes one byte of one file in a random tree, whose copy has other times.
func TestEveryWriteIsFound(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 20 {
		pair := Pair{Original: t.TempDir(), Copy: t.TempDir()}
		var name string
		var content []byte
		for i := range 1 + random.IntN(5) {
			name = fmt.Sprint(strings.Repeat("dir/", random.IntN(3)), i)
			content = make([]byte, 1+random.IntN(3*chunkSize))
			for _, top := range []string{pair.Original, pair.Copy} {
				testkit.WriteFile(t, filepath.Join(top, name), string(content))
			}
			testkit.Must(t, os.Chtimes(filepath.Join(pair.Copy, name), time.Time{}, time.Unix(1, 0)))
		}
		if got, err := pair.Missing(t.Context()); err != nil || len(got) > 0 {
			t.Fatalf("before the write: got %q (%v)", got, err)
		}

		content[random.IntN(len(content))] = 1
		testkit.WriteFile(t, filepath.Join(pair.Original, name), string(content))
		if got, err := pair.Missing(t.Context()); err != nil || !slices.Equal(got, []string{name}) {
			t.Fatalf("after the write: got %q (%v), want %q", got, err, name)
		}
	}
}
