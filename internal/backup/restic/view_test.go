package restic

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestViewIsRestricted(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/file", "data")
	testkit.Must(t, os.Symlink("file", dir+"/link"))
	testkit.Must(t, unix.Mknod(dir+"/null", unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))

	for command, isPermitted := range map[string]bool{"cat file": true, "readlink link": true, "cat link": false, "cat null": false, "touch new": false} {
		fd, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
		testkit.Must(t, err)
		mount := os.NewFile(uintptr(fd), dir)
		client := scripted(t, "cd /holdfast/volume && "+command)
		script, err := filepath.Abs("backup")
		testkit.Must(t, err)
		err = client.run(t.Context(), call{args: []string{script}, view: &view{mount: mount, at: "/holdfast/volume", cwd: "/"}})
		if (err == nil) != isPermitted {
			t.Errorf("%s: got %v", command, err)
		}
		testkit.Must(t, mount.Close())
	}
}
