package manifestdir

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGitOperationDelaysRemoval(t *testing.T) {
	for name, test := range map[string]struct{ gitFile, content, marker, want string }{
		"a checkout":             {"repo/node/.git/HEAD", "", "repo/node/.git/index.lock", "checkout"},
		"a rebase in a parent":   {"repo/.git/HEAD", "", "repo/.git/rebase-merge", "rebase"},
		"a clone in a directory": {"repo/node/apps/.git/HEAD", "", "repo/node/apps/.git/MERGE_HEAD", "merge"},
		"a linked work tree":     {"repo/.git", "gitdir: ../main/worktrees/a\n", "main/worktrees/a/rebase-apply", "rebase"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			dir, marker := filepath.Join(root, "repo", "node"), filepath.Join(root, test.marker)
			testkit.WriteFile(t, filepath.Join(root, test.gitFile), test.content)
			testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("a", "1"))
			r := start(t, dir, func(c *Config) { c.WaitForGit, c.Settle = true, time.Nanosecond })
			r.want("a=1@a.yaml")

			testkit.WriteFile(t, marker, "")
			testkit.Must(t, os.Remove(filepath.Join(dir, "a.yaml")))
			for _, value := range []string{"1", "2"} { // edits are still applied
				testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("b", value))
				r.want("a=1@a.yaml b=" + value + "@b.yaml")
			}
			if got := r.last.Git.Name; got != test.want {
				t.Errorf("operation: got %q, want %q", got, test.want)
			}
			testkit.Must(t, os.Remove(marker))
			r.want("b=2@b.yaml")
		})
	}
}

func TestSettleTimeBeginsAfterGit(t *testing.T) {
	now := time.Unix(1000, 0)
	s, _ := fold(state{}, read(t, map[string]string{"a": "x=1"}), now, time.Second)
	busy := read(t, nil)
	busy.git = GitOperation{Name: "checkout"}
	s, _ = fold(s, busy, now, time.Second)
	if s, wait := fold(s, read(t, nil), now.Add(time.Hour), time.Second); wait != time.Second || show(s) != "x=1@a" {
		t.Errorf("got %q and a wait of %v, want x=1@a and 1s", show(s), wait)
	}
}
