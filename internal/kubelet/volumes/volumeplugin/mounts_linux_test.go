package volumeplugin

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/osthread"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A container can move the directory of its subPath mount, and so chooses a part of the mount table.
func TestMovedSubPathAffectsNoOtherVolume(t *testing.T) {
	for name, movedTo := range map[string]func(disk string) string{
		"long line":     func(string) string { return strings.Repeat(strings.Repeat(" ", 255)+"/", 70) + "x" },
		"forged fields": func(disk string) string { return "x\v" + disk + "\vrw\v-\vext4\v/dev/forged\vrw\v" },
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			disk := h.layout.Disk("pv")
			podMount := h.layout.Volume(uid, podvolumes.ID{Kind: podvolumes.Local, Dir: "pv"})
			otherVolume, subPath := t.TempDir(), t.TempDir()
			testkit.Must(t, os.MkdirAll(disk, 0o755))
			testkit.Must(t, os.MkdirAll(podMount, 0o755))

			// In the host's namespace, such a mount would break other programs.
			testkit.Must(t, osthread.RunUnshared(0, func() error {
				if err := unix.Mount("disk", disk, "tmpfs", 0, ""); err != nil {
					return err
				}
				if err := unix.Mount(disk, podMount, "", unix.MS_BIND, ""); err != nil {
					return err
				}
				if err := mountAndMove(otherVolume, subPath, movedTo(disk)); err != nil {
					return fmt.Errorf("move a subPath: %w", err)
				}

				if top, err := topMountOn(disk); err != nil || top == nil || top.Source != "disk" {
					t.Errorf("got the mount %+v and error %v, want the disk", top, err)
				}
				if used, err := h.usedByPods(disk); err != nil || !used {
					t.Errorf("got used: %t and error %v, want the disk to be in use", used, err)
				}
				return ensureShared(disk)
			}))
		})
	}
}

func TestDetachDeepSubPaths(t *testing.T) {
	h := newHost(t)
	deep := strings.Repeat(strings.Repeat(" ", 255)+"/", 70) + "x"
	subPath := func(index int) string {
		return h.layout.SubPath(SubPath{PodUID: uid, VolumeDir: "data", Container: "app", Index: index})
	}
	for _, tc := range []struct {
		name, point, movedTo string
		wantMounted          bool
	}{
		{"deep subPath", subPath(0), deep, false},
		{"shallow subPath", subPath(1), "a/b", true},
		{"another program's mount", t.TempDir(), deep, true},
	} {
		volume := t.TempDir()
		testkit.Must(t, os.MkdirAll(tc.point, 0o755))
		testkit.Must(t, osthread.RunUnshared(0, func() error {
			if err := mountAndMove(volume, tc.point, tc.movedTo); err != nil {
				return err
			}
			h.DetachDeepSubPaths()
			got, err := mounted(tc.point)
			if got != tc.wantMounted {
				t.Errorf("%s: got mounted: %t, want %t", tc.name, got, tc.wantMounted)
			}
			return err
		}))
	}
}

// mountAndMove mounts a tmpfs on volume, binds one of its directories on subPath, and then moves that
// directory to the relative path to.
func mountAndMove(volume, subPath, to string) (err error) {
	if err := mountTmpfs(volume, 0, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(volume)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()

	if err := root.Mkdir("sub", 0o755); err != nil {
		return err
	}
	if err := unix.Mount(filepath.Join(volume, "sub"), subPath, "", unix.MS_BIND, ""); err != nil {
		return err
	}
	if err := root.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return root.Rename("sub", to)
}
