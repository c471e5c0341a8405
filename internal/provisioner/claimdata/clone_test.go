package claimdata

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const cloneFileSize = 8 << 20

// newCloneRequest returns the request for a clone of an unused volume with one file, in a pool on a new filesystem.
func newCloneRequest(t *testing.T, fsType string) ondemand.CloneRequest {
	dir := t.TempDir()
	if fsType == "tmpfs" {
		disktest.Tmpfs(t, dir)
	} else {
		device := disktest.Loop(t, 320<<20).Path
		disktest.Mkfs(t, fsType, device)
		disktest.Mount(t, device, dir, fsType)
	}
	pool := dirpool.Pool(filepath.Join(dir, "pool"))
	_, err := pool.Create("pvc-source", "default/source", 32<<20, dirpool.QuotaAuto)
	testkit.Must(t, err)
	testkit.WriteFile(t, filepath.Join(pool.Path("pvc-source"), "file"), strings.Repeat("a", cloneFileSize))
	return ondemand.CloneRequest{
		Source:  pool.Path("pvc-source"),
		IsInUse: func(context.Context) (bool, error) { return false, nil },
		Pool:    pool,
		Name:    "pvc-clone",
		Record:  dirpool.Record{Claim: "default/clone", Bytes: 32 << 20, Pending: true},
		Spare:   64 << 20,
	}
}

// cloneSettled repeats a clone until the files of its source are old enough.
func cloneSettled(t *testing.T, r ondemand.CloneRequest) (err error) {
	testkit.Eventually(t, "the source has settled", func() error {
		if _, err = (Cloner{}).Clone(t.Context(), r); errors.Is(err, errSourceChanges) {
			return err
		}
		return nil
	})
	return err
}

func wantNoClone(t *testing.T, r ondemand.CloneRequest) {
	t.Helper()
	contents, err := r.Pool.Read()
	testkit.Must(t, err)
	if contents.Volumes[r.Name] != nil || len(contents.Purging) > 0 {
		t.Errorf("the pool has %v, and is purging %v", contents.Volumes, contents.Purging)
	}
}

func TestClone(t *testing.T) {
	for fsType, hasReflinks := range map[string]bool{"ext4": false, "tmpfs": false, "xfs": true, "btrfs": true} {
		t.Run(fsType, func(t *testing.T) {
			r := newCloneRequest(t, fsType)
			testkit.Must(t, os.Chmod(r.Source, 0o750))

			small := r
			small.Record.Bytes = cloneFileSize / 2
			wantError(t, cloneSettled(t, small), "a request of at least")
			if r.Spare = cloneFileSize / 2; !hasReflinks {
				wantError(t, cloneSettled(t, r), "cannot spare")
				r.Spare = 2 * cloneFileSize
			}
			wantNoClone(t, r)

			before, err := r.Pool.Read()
			testkit.Must(t, err)
			testkit.Must(t, cloneSettled(t, r))
			after, err := r.Pool.Read()
			testkit.Must(t, err)
			if used := before.Filesystem.Free - after.Filesystem.Free; hasReflinks && used >= cloneFileSize {
				t.Errorf("the clone takes %d bytes despite reflinks", used)
			}

			testkit.Must(t, os.Truncate(filepath.Join(r.Source, "file"), 0))
			data, err := os.ReadFile(filepath.Join(r.Pool.Path(r.Name), "file"))
			if err != nil || string(data) != strings.Repeat("a", cloneFileSize) {
				t.Errorf("got %d bytes and %v, want the source's earlier content", len(data), err)
			}
			if info, err := os.Stat(r.Pool.Path(r.Name)); err != nil || info.Mode().Perm() != 0o750 {
				t.Errorf("got %v and %v, want the mode of the source's directory", info, err)
			}
		})
	}
}

func TestCloneWithoutReliableStamps(t *testing.T) {
	r := newCloneRequest(t, "tmpfs")
	r.IsInUse = func(context.Context) (bool, error) { return true, nil }
	wantError(t, cloneSettled(t, r), "it is in use")

	t.Log("a claim that is too small is reported first, because stopping the source would not help")
	small := r
	small.Record.Bytes = 1
	wantError(t, cloneSettled(t, small), "does not fit")

	t.Log("a pod comes and goes during the copy")
	calls := 0
	r.IsInUse = func(context.Context) (bool, error) {
		if calls++; calls == 2 {
			testkit.WriteFile(t, filepath.Join(r.Source, "new"), "")
		}
		return false, nil
	}
	if _, err := (Cloner{}).Clone(t.Context(), r); !errors.Is(err, errSourceChanges) {
		t.Errorf("got %v, want errSourceChanges", err)
	}
	wantNoClone(t, r)
}

// A hookedContext calls a function whenever an operation checks for cancellation.
type hookedContext struct {
	context.Context //nolint:containedctx // it is a context
	hook            func()
}

func (c hookedContext) Err() error {
	c.hook()
	return c.Context.Err()
}

func TestCloneOfASourceInUse(t *testing.T) {
	r := newCloneRequest(t, "ext4")
	r.IsInUse = func(context.Context) (bool, error) { return true, nil }
	testkit.Must(t, cloneSettled(t, r))

	t.Log("a pod overwrites a byte during the copy, which then takes long enough for the file to settle again")
	r.Name = "pvc-second"
	written := false
	ctx := hookedContext{t.Context(), func() {
		if contents, _ := r.Pool.Read(); written || len(contents.Purging) == 0 {
			return
		}
		written = true
		f, err := os.OpenFile(filepath.Join(r.Source, "file"), os.O_WRONLY, 0)
		testkit.Must(t, err)
		_, err = f.WriteString("b")
		testkit.Must(t, errors.Join(err, f.Close()))
		time.Sleep(treetar.SettleTime)
	}}
	if _, err := (Cloner{}).Clone(ctx, r); !errors.Is(err, errSourceChanges) {
		t.Fatalf("got %v, want errSourceChanges", err)
	}
	wantNoClone(t, r)
	testkit.Must(t, cloneSettled(t, r))
}
