package claimdata

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// copyAll checks some copies, and makes them.
func (n *testNode) copyAll(copies ...Copy) error {
	s := n.open(SessionConfig{})
	if err := s.CheckCopies(n.t.Context(), copies); err != nil {
		return err
	}
	for i := range copies {
		if err := s.Copy(n.t.Context(), copies, i); err != nil {
			return err
		}
	}
	return nil
}

// hostDir returns a directory of the host, which does not exist if content is nil.
func (n *testNode) hostDir(name string, content files) *Volume {
	if content != nil {
		content.write(n.t, n.path(name))
	}
	return HostDirectory(n.path(name))
}

func (n *testNode) mountTmpfs(name, options string) {
	testenv.Need(n.t, "root")
	files{}.write(n.t, n.path(name))
	testkit.Must(n.t, unix.Mount("tmpfs", n.path(name), "tmpfs", 0, options))
	n.t.Cleanup(func() { testkit.Must(n.t, unix.Unmount(n.path(name), 0)) })
}

func TestCopyBetweenKindsOfVolumes(t *testing.T) {
	content := files{"table": "rows", "wal/1": "more"}
	n := newTestNode(t)
	first, second := n.directory("first", files{}), n.directory("second", files{"other/file": "kept"})
	part, err := n.open(SessionConfig{}).Subdirectory(t.Context(), second, "a/b")
	testkit.Must(t, err)

	chain := []*Volume{n.hostDir("old", content), first, part, n.hostPath("static", "static", nil), n.hostDir("deep/new", nil)}
	for i, to := range chain[1:] {
		testkit.Must(t, n.copyAll(Copy{From: chain[i], To: to}))
	}
	for _, v := range chain {
		wantFiles(t, v.Path, content)
	}
	wantFiles(t, second.Path+"/other", files{"file": "kept"})
}

func TestCopyIntoASubdirectoryAndBack(t *testing.T) {
	n := newTestNode(t)
	outer, inner := n.hostDir("db", files{"table": "old", "journal": "old"}), n.hostDir("db/data", nil)
	testkit.Must(t, n.copyAll(Copy{From: outer, To: inner}))
	wantFiles(t, outer.Path, files{"table": "old", "journal": "old", "data/table": "old", "data/journal": "old"})

	files{"table": "new"}.write(t, inner.Path)
	testkit.Must(t, os.Remove(inner.Path+"/journal"))
	testkit.Must(t, n.copyAll(Copy{From: inner, To: outer, Replace: true}))
	wantFiles(t, outer.Path, files{"table": "new", "data/table": "new"})
	wantFiles(t, n.trash()[0], files{"table": "old", "journal": "old"})
}

func TestCopyToAParentWithNothingElse(t *testing.T) {
	n := newTestNode(t)
	testkit.Must(t, n.copyAll(Copy{From: n.hostDir("db/data", files{"table": "rows"}), To: n.hostDir("db", nil)}))
	wantFiles(t, n.path("db"), files{"table": "rows", "data/table": "rows"})
}

func TestRejectedCopyChangesNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		// arrange returns the second copy of a move whose first goes from a to x/a.
		arrange func(*testNode) Copy
		want    string
	}{
		"other files": {func(n *testNode) Copy {
			return Copy{From: n.hostDir("b", files{}), To: n.hostDir("photos", files{"1.jpg": ""})}
		}, "add --overwrite"},
		"a destination above another": {func(n *testNode) Copy {
			return Copy{From: n.hostDir("b", files{}), To: n.hostDir("x", nil)}
		}, "contains another volume of the move"},
		"a destination that is a source": {func(n *testNode) Copy {
			return Copy{From: n.hostDir("b", files{}), To: n.hostDir("a", nil), Replace: true}
		}, "contains another volume of the move"},
		"a name that the old copy occupies": {func(n *testNode) Copy {
			return Copy{From: n.hostDir("db/data", files{"data": "rows"}), To: n.hostDir("db", nil)}
		}, "would take the place of the old copy"},
		"a container's link as the destination": {func(n *testNode) Copy {
			from := n.hostDir("b", files{"table": ""})
			n.objects.Writable = []string{from.Path}
			symlink(n.t, n.hostDir("private", files{}).Path, n.path("b/sub"))
			return Copy{From: from, To: n.hostDir("b/sub", nil)}
		}, "is a symlink"},
		"a container's link as the source": {func(n *testNode) Copy {
			claim := n.directory("user", files{})
			symlink(n.t, n.hostDir("private", files{"key": "secret"}).Path, claim.Path+"/sub")
			from, err := n.open(SessionConfig{}).Subdirectory(n.t.Context(), claim, "sub")
			testkit.Must(n.t, err)
			return Copy{From: from, To: n.hostDir("new", nil)}
		}, "is a symlink"},
		"another mount in the source": {func(n *testNode) Copy {
			n.mountTmpfs("b/films", "")
			return Copy{From: n.hostDir("b", nil), To: n.hostDir("new", nil)}
		}, "is another mount"},
		"two copies that fit only one by one": {func(n *testNode) Copy {
			n.mountTmpfs("x", "size=1m")
			return Copy{From: n.hostDir("b", files{"table": strings.Repeat("b", 600<<10)}), To: n.hostDir("x/b", nil)}
		}, "its data needs"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			content := files{"table": strings.Repeat("a", 600<<10)}
			first := Copy{From: n.hostDir("a", content), To: n.hostDir("x/a", nil)}
			wantError(t, n.copyAll(first, tc.arrange(n)), tc.want)
			wantFiles(t, first.From.Path, content)
			if exists(first.To.Path) {
				t.Error("the first copy has been made")
			}
		})
	}
}
