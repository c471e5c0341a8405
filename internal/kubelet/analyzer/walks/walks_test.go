package walks

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestHungWalksCostOneTurn(t *testing.T) {
	for queue, want := range map[Queue]time.Duration{{Device: 1}: 8 * backgroundTurn, {Device: 1, Urgent: true}: 0, {Device: 2}: 0} {
		synctest.Test(t, func(t *testing.T) {
			var s Scheduler
			for range 8 {
				go func() { _ = s.Do(t.Context(), Queue{Device: 1}, func() error { <-t.Context().Done(); return nil }) }()
			}
			synctest.Wait()
			start := time.Now()
			if err := s.Do(t.Context(), queue, func() error { return nil }); err != nil || time.Since(start) != want {
				t.Errorf("%+v: got %v after %v, want a turn after %v", queue, err, time.Since(start), want)
			}
		})
	}
}

func TestDirectoryIsWalkedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		library := t.TempDir()
		link := filepath.Join(t.TempDir(), "link")
		emptyDir := filepath.Join(t.TempDir(), string(podvolumes.EmptyDir), "scratch")
		if err := errors.Join(os.Symlink(library, link), os.MkdirAll(emptyDir, 0o700)); err != nil {
			t.Fatal(err)
		}

		var s Scheduler
		wantWalks := func(want int, paths ...string) {
			t.Helper()
			got := 0
			for _, path := range paths {
				usage, _, err := s.Volume(t.Context(), path, func() (diskusage.Usage, error) { got++; return diskusage.Usage{Inodes: 100_000}, nil })
				if err != nil || usage.Inodes != 100_000 {
					t.Fatalf("got %v, %v", usage, err)
				}
			}
			if got != want {
				t.Errorf("got %d walks, want %d", got, want)
			}
		}
		wantWalks(1, library, link, library)
		wantWalks(2, emptyDir, emptyDir)
		time.Sleep(17 * time.Minute)
		wantWalks(1, link, library)
	})
}

func TestChangeEndsTheRest(t *testing.T) {
	last := result{usage: diskusage.Usage{Inodes: 100_000}, ended: time.Now().Add(-time.Minute)}
	for change, want := range map[diskusage.Usage]bool{{Bytes: 1 << 20, Inodes: 10}: true, {Bytes: 20 << 20}: false, {Inodes: 2000}: false} {
		if got := last.validFor(result{filesystem: change}, time.Time{}); got != want {
			t.Errorf("after a change of %+v: valid = %t, want %t", change, got, want)
		}
	}
}

func TestExpiryEndsTheRestOnAChangedFilesystem(t *testing.T) {
	walked := time.Now().Add(-time.Second)
	last := result{usage: diskusage.Usage{Inodes: 100_000}, began: walked, ended: walked}
	same := result{began: time.Now()}
	changed := result{began: same.began, filesystem: diskusage.Usage{Bytes: 4096}}
	if !last.validFor(changed, walked) || !last.asOf(changed).Equal(walked) {
		t.Error("a result that has not expired must be reused, with the time of its walk")
	}
	if last.validFor(changed, same.began) {
		t.Error("an expired result is reused")
	}
	if !last.validFor(same, same.began) {
		t.Error("an unchanged filesystem is walked again")
	}
}

func TestRemoteFilesystemIsNotWalked(t *testing.T) {
	testenv.Need(t, "root")
	for fsType, want := range map[string]bool{"fuse.sshfs": false, "fuse.rclone": false, "fuse.mergerfs": true} {
		dir := t.TempDir()
		hangingfs.MountAs(t, dir, fsType)

		var s Scheduler
		walked := false
		usage, _, err := s.Volume(t.Context(), dir, func() (diskusage.Usage, error) { walked = true; return diskusage.Usage{}, nil })
		switch {
		case err != nil:
			t.Errorf("%s: %v", fsType, err)
		case walked != want:
			t.Errorf("%s: walked: got %v, want %v", fsType, walked, want)
		case (usage != nil) != want:
			t.Errorf("%s: got the usage %v, want one: %t", fsType, usage, want)
		}
	}
}

func TestRemoteByMagic(t *testing.T) {
	for magic, want := range map[uint32]bool{unix.NFS_SUPER_MAGIC: true, unix.SMB2_SUPER_MAGIC: true, unix.EXT4_SUPER_MAGIC: false, unix.TMPFS_MAGIC: false} {
		if got := remote(magic, 0); got != want {
			t.Errorf("remote(%#x) = %t, want %t", magic, got, want)
		}
	}
}
