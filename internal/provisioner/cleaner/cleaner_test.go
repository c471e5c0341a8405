package cleaner

import (
	"bytes"
	"context"
	"errors"
	"os"
	"testing"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	mib    = 1 << 20
	secret = "a tenant's data."
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	goleak.VerifyTestMain(m)
}

func newCleaner() *Cleaner { return New(Config{Inventory: diskprobe.New()}) }

func request(t *testing.T, path string, spec Spec) Request {
	t.Helper()
	e := diskprobe.New().Inspect(t.Context(), path)
	testkit.Must(t, e.Err)
	return Request{Path: path, Identity: e.Identity, Spec: spec}
}

// inMemory returns a loop device on tmpfs, or on ramfs, where it cannot discard.
func inMemory(t *testing.T, fsType string, size int64) *disktest.Device {
	t.Helper()
	dir := t.TempDir()
	disktest.Mount(t, "none", dir, fsType)
	return disktest.LoopIn(t, dir, size)
}

// soil fills size bytes of a device with the secret, behind a signature.
func soil(t *testing.T, path string, size int) {
	t.Helper()
	data := bytes.Repeat([]byte(secret), size/len(secret))
	copy(data, "LABELONE")
	testkit.Must(t, os.WriteFile(path, data, 0o600))
}

func soiled(t *testing.T) *disktest.Device {
	t.Helper()
	d := inMemory(t, "tmpfs", 4*mib)
	soil(t, d.Path, 4*mib)
	return d
}

func holdsSecret(t *testing.T, path string) bool {
	t.Helper()
	data, err := os.ReadFile(path)
	testkit.Must(t, err)
	return bytes.Contains(data, []byte(secret))
}

func TestMethodsOnRealDevices(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	const size = 9 * mib
	for name, d := range map[string]struct {
		path     string
		size     int
		discards bool
	}{
		"loop":       {inMemory(t, "tmpfs", size+512).Path, size + 512, true},
		"zram":       {disktest.Zram(t, size), size, true},
		"no discard": {inMemory(t, "ramfs", size).Path, size, false},
	} {
		for _, method := range []Method{Reset, Discard, Zero, Random, Mkfs} {
			t.Run(name+"/"+string(method), func(t *testing.T) {
				soil(t, d.path, d.size)
				req := request(t, d.path, Spec{Method: method})
				if _, err := newCleaner().Verify(t.Context(), req); method != Mkfs && !errors.Is(err, ErrNotClean) {
					t.Errorf("Verify before the wipe: got %v, want %v", err, ErrNotClean)
				}
				report, err := newCleaner().Clean(t.Context(), req)
				testkit.Must(t, err)
				if got, want := holdsSecret(t, d.path), method == Reset && !d.discards; got != want {
					t.Errorf("data is left: got %v, want %v", got, want)
				}
				if report.Method != string(method) || (report.Verified == VerifiedZero) == (method == Reset) {
					t.Errorf("got report %+v", report)
				}
				if now := request(t, d.path, Spec{}).Identity; report.Identity != now || req.Identity.Compare(now) != diskprobe.Same {
					t.Errorf("identity was %v, is %v, is reported as %v", req.Identity, now, report.Identity)
				}
				_, err = newCleaner().Verify(t.Context(), req)
				testkit.Must(t, err)
			})
		}
	}
}

func TestMkfsThenReset(t *testing.T) {
	for _, fsType := range []string{"xfs", "btrfs"} {
		t.Run(fsType, func(t *testing.T) {
			testenv.Need(t, "mkfs."+fsType)
			d, dir := inMemory(t, "tmpfs", 300*mib), t.TempDir()
			_, err := newCleaner().Clean(t.Context(), request(t, d.Path, Spec{Method: Mkfs, FSType: fsType}))
			testkit.Must(t, err)
			disktest.Mount(t, d.Path, dir, fsType)
			disktest.Unmount(t, dir)
			_, err = newCleaner().Clean(t.Context(), request(t, d.Path, Spec{Method: Reset}))
			testkit.Must(t, err)
			if found := disktest.Run(t, "wipefs", d.Path); found != "" {
				t.Errorf("wipefs finds:\n%s", found)
			}
		})
	}
}

func TestRefusals(t *testing.T) {
	refused := func(t *testing.T, req Request, want error, witness string) {
		t.Helper()
		if _, err := newCleaner().Clean(t.Context(), req); !errors.Is(err, want) {
			t.Errorf("Clean: got %v, want %v", err, want)
		}
		if err := newCleaner().Check(t.Context(), req); req.Confirm == nil && !errors.Is(err, want) {
			t.Errorf("Check: got %v, want %v", err, want)
		}
		if !holdsSecret(t, witness) {
			t.Error("the data is gone")
		}
	}
	t.Run("link re-pointed", func(t *testing.T) {
		link, other := t.TempDir()+"/disk", soiled(t)
		disktest.Link(t, soiled(t).Path, link)
		req := request(t, link, Spec{})
		disktest.Link(t, other.Path, link)
		refused(t, req, diskprobe.ErrReplaced, other.Path)
	})
	t.Run("device mounted", func(t *testing.T) {
		d, dir := soiled(t), t.TempDir()
		disktest.Mkfs(t, "ext4", d.Path)
		disktest.Mount(t, d.Path, dir, "ext4")
		soil(t, dir+"/file", 64)
		refused(t, request(t, d.Path, shell(`shred "$LOCAL_PV_BLKDEVICE"`)), diskprobe.ErrUnsafe, dir+"/file")
	})
	t.Run("unmounted, then replaced", func(t *testing.T) {
		dir := t.TempDir()
		disktest.Tmpfs(t, dir)
		req := request(t, dir, Spec{})
		disktest.Unmount(t, dir)
		soil(t, dir+"/file", 64)
		refused(t, req, diskprobe.ErrNotMountPoint, dir+"/file")
		disktest.Tmpfs(t, dir)
		soil(t, dir+"/file", 64)
		refused(t, req, diskprobe.ErrReplaced, dir+"/file")
	})
	t.Run("not confirmed", func(t *testing.T) {
		req, bound := request(t, soiled(t).Path, Spec{}), errors.New("bound again")
		req.Confirm = func(context.Context) error { return bound }
		refused(t, req, bound, req.Path)
	})
}

func TestWipeStaysWithTheOpenDevice(t *testing.T) {
	link, ours, other := t.TempDir()+"/disk", soiled(t), soiled(t)
	disktest.Link(t, ours.Path, link)
	req := request(t, link, Spec{Method: Zero})
	req.Progress = func(Progress) {
		disktest.Link(t, other.Path, link)
		if _, err := os.OpenFile(ours.Path, os.O_EXCL, 0); !errors.Is(err, unix.EBUSY) {
			t.Errorf("exclusive open during the wipe: got %v, want EBUSY", err)
		}
	}
	_, err := newCleaner().Clean(t.Context(), req)
	testkit.Must(t, err)
	if holdsSecret(t, ours.Path) || !holdsSecret(t, link) {
		t.Error("the wrong device was wiped")
	}
}

func TestUseDuringTheWipeFailsIt(t *testing.T) {
	t.Run("a write behind the cleaner", func(t *testing.T) {
		d := soiled(t)
		_, err := newCleaner().withVolume(t.Context(), request(t, d.Path, Spec{Method: Zero}), func(w *wipe, ctx context.Context) (string, error) {
			defer soil(t, d.Path, 64)
			return w.clean(ctx)
		})
		if !errors.Is(err, ErrNotClean) {
			t.Errorf("got %v, want %v", err, ErrNotClean)
		}
	})
	t.Run("a pod", func(t *testing.T) {
		pods := t.TempDir()
		req := request(t, soiled(t).Path, Spec{})
		req.Confirm = func(context.Context) error {
			disktest.PodWithDevice(t, pods, "uid", "pv", req.Path)
			return nil
		}
		c := New(Config{Inventory: diskprobe.NewWithConfig(diskprobe.Config{PodsDir: pods})})
		if _, err := c.Clean(t.Context(), req); !errors.Is(err, diskprobe.ErrUnsafe) {
			t.Errorf("got %v, want %v", err, diskprobe.ErrUnsafe)
		}
	})
}

func TestThinDeviceRemainsThin(t *testing.T) {
	d := inMemory(t, "tmpfs", 2*readBackSize)
	soil(t, d.Path, 4*mib)
	report, err := newCleaner().Clean(t.Context(), request(t, d.Path, Spec{}))
	testkit.Must(t, err)
	var stat unix.Stat_t
	testkit.Must(t, unix.Stat(d.Backing, &stat))
	if report.Verified != VerifiedZeroedOut || stat.Blocks != 0 {
		t.Errorf("got %+v and %d allocated sectors", report, stat.Blocks)
	}
}

func TestDeviceFailsDuringTheWipe(t *testing.T) {
	t.Run("reads", func(t *testing.T) {
		d := soiled(t)
		req := request(t, d.Path, Spec{Method: Discard})
		req.Progress = func(Progress) { d.Break() }
		if _, err := newCleaner().Clean(t.Context(), req); !errors.Is(err, unix.EIO) {
			t.Errorf("got %v, want EIO", err)
		}
	})
	t.Run("writes", func(t *testing.T) {
		pool := t.TempDir()
		disktest.Tmpfs(t, pool)
		thin := disktest.LoopIn(t, pool, 128*mib)
		_, err := newCleaner().Clean(t.Context(), request(t, thin.Path, Spec{Method: Zero}))
		if !errors.Is(err, unix.EIO) && !errors.Is(err, unix.ENOSPC) {
			t.Errorf("got %v, want EIO or ENOSPC", err)
		}
	})
}
