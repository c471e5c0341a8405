package claimdata

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDamagedVolumeIsReplaced(t *testing.T) {
	damages := map[string]struct {
		quota  dirpool.Quota
		damage func(volume string) error
	}{
		"overwritten image": {dirpool.QuotaImage, func(volume string) error {
			return os.WriteFile(filepath.Join(volume, "disk.img"), make([]byte, 8<<20), 0o600)
		}},
		"missing image":          {dirpool.QuotaImage, func(volume string) error { return os.Remove(filepath.Join(volume, "disk.img")) }},
		"missing data directory": {dirpool.QuotaNever, func(volume string) error { return os.RemoveAll(filepath.Join(volume, "data")) }},
	}
	commands := map[string]func(*Volume) *Volume{
		"restore of the claim": func(v *Volume) *Volume { return v },
		"restore of the node":  fromBackup,
	}
	for damageName, test := range damages {
		for commandName, target := range commands {
			t.Run(damageName+"/"+commandName, func(t *testing.T) {
				if test.quota == dirpool.QuotaImage {
					testenv.Need(t, "root", "loop", "mkfs.ext4")
				}
				n := newTestNode(t)
				n.setClass(dirpool.Class{HostDir: string(n.pool()), Quota: test.quota})
				v := n.directory("db", oldFiles())
				testkit.Must(t, test.damage(filepath.Dir(v.Path)))

				_, _, err := n.read(v, SessionConfig{})
				wantError(t, err, "restore --claim shop/db --overwrite")
				if err := n.restore(archiveOf(v), Reject, target(v)); !errors.Is(err, ErrHasData) {
					t.Fatalf("without --overwrite: got %v, want %v", err, ErrHasData)
				}
				testkit.Must(t, n.restore(archiveOf(v), Overwrite, target(v)))
				wantFiles(t, v.Path, newFiles())
				if trash := n.trash(); len(trash) != 1 {
					t.Errorf("the trash has %q, want the damaged volume", trash)
				}
			})
		}
	}
}

func TestUnfinishedSwapInImageFile(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	n := newTestNode(t)
	n.setClass(dirpool.Class{HostDir: string(n.pool()), Quota: dirpool.QuotaImage})
	v := n.directory("db", halfSwapped()) // its image file is not mounted, as after a reboot
	n.recordStage("")
	t.Cleanup(func() { testkit.Must(t, n.pool().DetachAll()) })
	testkit.Must(t, n.checkMount(New(n.cfg), v))
	wantFiles(t, v.Path, newFiles())
}

func TestHasIntactCopy(t *testing.T) {
	remove := func(n *testNode, v *Volume) error { return n.pool().Delete(v.dirName(), v.dirName(), time.Hour) }
	for name, test := range map[string]struct {
		change func(*testNode, *Volume) error
		want   bool
	}{
		"retained":     {func(*testNode, *Volume) error { return nil }, true},
		"in the trash": {remove, false},
		"lost":         {func(_ *testNode, v *Volume) error { return os.RemoveAll(filepath.Dir(v.Path)) }, false},
		"emptied":      {func(_ *testNode, v *Volume) error { return os.Remove(filepath.Join(v.Path, "old")) }, false},
		"damaged":      {func(_ *testNode, v *Volume) error { return os.RemoveAll(v.Path) }, false},
		"only its former data is in the trash": {func(n *testNode, v *Volume) error {
			testkit.Must(n.t, n.restore(archiveOf(v), Overwrite, v))
			return os.RemoveAll(filepath.Dir(v.Path))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.directory("db", oldFiles())
			testkit.Must(t, test.change(n, v))
			if got := New(n.cfg).HasIntactCopy(t.Context(), fromBackup(v)); got != test.want {
				t.Errorf("got %v, want %v", got, test.want)
			}
		})
	}
}
