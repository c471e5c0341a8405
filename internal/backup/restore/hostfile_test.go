package restore

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHostFile(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		mode   string
		backUp func(*host)
	}{
		"file":       {"", (*host).backUpToFile},
		"repository": {"", (*host).backUpToRepository},
		"live":       {"live", (*host).backUpToRepository},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			dir := h.Disk + "/etc"
			file := h.NoteFile(dir)
			h.WriteNote(saved, dir, dir+"/unrelated")
			testkit.Must(t, errors.Join(os.Chmod(dir, 0o710), os.Chown(dir, 1000, 1000), os.Chmod(file, 0o640)))
			h.AddWorkload("web", file, test.mode)
			test.backUp(h)
			if name != "file" && strings.Contains(h.Restic("find", "unrelated"), "/etc/unrelated") {
				t.Error("the backup has another entry of the file's directory")
			}

			h.WriteNote(present, dir, dir+"/unrelated")
			testkit.Must(t, h.overwrite(file))
			h.WantNote(saved, dir)
			h.WantNote(present, dir+"/unrelated")
			h.mustUndo()
			h.WantNote(present, dir, dir+"/unrelated")

			t.Log("a new host")
			h.Stop()
			testkit.Must(t, os.RemoveAll(dir))
			h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
			h.WantNote(saved, dir)
			h.WantNote("", dir+"/unrelated")
			for path, want := range map[string]os.FileMode{dir: 0o710, file: 0o640} {
				if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
					t.Errorf("%s: got %v, %v; want the mode %v", path, info, err, want)
				}
			}
		})
	}
}
