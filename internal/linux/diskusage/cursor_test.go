package diskusage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDeepTreeIsNotReopenedFromItsRoot(t *testing.T) {
	const depth, chains = 5 * maxOpen, 2
	dir := t.TempDir()
	for _, top := range []string{"first", "second"} {
		chain := filepath.Join(dir, top)
		// A chain alternates between two names, so that siblings wait in whichever order a directory is listed.
		for level := range depth {
			for _, name := range []string{"a", "b"} {
				testkit.Must(t, os.MkdirAll(filepath.Join(chain, name), 0o755))
			}
			chain = filepath.Join(chain, "ab"[level%2:][:1])
		}
	}
	events, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	testkit.Must(t, err)
	defer unix.Close(events) //nolint:errcheck // nothing is written
	// The kernel would merge successive events of one kind.
	_, err = unix.InotifyAddWatch(events, dir, unix.IN_OPEN|unix.IN_CLOSE)
	testkit.Must(t, err)

	const want = 1 + chains*(1+2*depth)
	if got := measure(t, dir, Options{Workers: 1}); got.Inodes != want {
		t.Errorf("got %d inodes, want %d", got.Inodes, want)
	}
	buf := make([]byte, 1<<20)
	n, err := unix.Read(events, buf)
	testkit.Must(t, err)
	if count := strings.Count(string(buf[:n]), "first\x00"); count > 10 {
		t.Errorf("the first directory was opened or closed %d times", count)
	}
}

func TestCursorStaysInsideTheTree(t *testing.T) {
	dir := tree(t, map[string]int{"in/a/b/": 0, "outside/": 0})
	root, _, err := openRoot(dir + "/in")
	testkit.Must(t, err)
	defer unix.Close(root.fd) //nolint:errcheck // nothing is written
	var stat unix.Stat_t
	testkit.Must(t, unix.Stat(dir+"/in/a", &stat))
	a := &directory{parent: root, name: "a\x00", depth: 1, inode: stat.Ino}

	var c cursor
	defer c.reset()
	testkit.Must(t, c.moveTo(&directory{parent: a, name: "b\x00", depth: 2}))
	testkit.Must(t, os.Rename(dir+"/in/a/b", dir+"/outside/b"))
	testkit.Must(t, c.moveTo(a))
	testkit.Must(t, unix.Fstat(c.fd, &stat))
	if stat.Ino != a.inode {
		t.Error("the cursor has followed a directory out of the tree")
	}
}
