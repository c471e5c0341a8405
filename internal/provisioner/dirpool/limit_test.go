package dirpool

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestProjectQuota(t *testing.T) {
	for _, dir := range testenv.QuotaDirs(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			checkLimited(t, Pool(filepath.Join(dir, "pool")), ProjectQuota)
		})
	}
	t.Run("counted and not enforced", func(t *testing.T) {
		device, dir := testenv.LoopDevice(t, 32*mib), t.TempDir()
		disktest.Run(t, "mkfs.ext4", "-q", "-I", "256", "-O", "quota,project", device)
		disktest.Mount(t, device, dir, "ext4") // without prjquota
		checkUnlimited(t, Pool(dir))
	})
}

// checkUnlimited tests a pool on a filesystem that enforces no quota.
func checkUnlimited(t *testing.T, p Pool) {
	t.Helper()
	if _, err := p.Create(name, "default/data", mib, QuotaRequired); !errors.Is(err, ErrNoQuota) {
		t.Fatalf("with a quota required: %v, want ErrNoQuota", err)
	}
	testkit.Must(t, p.Purge(t.Context(), name))
	if r := create(t, p, mib, QuotaAuto); r.Limit != "" {
		t.Errorf("the limit is %q, want none", r.Limit)
	}
	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Purge(t.Context(), name))
}

// checkLimited tests that a volume is limited to its size, and that a full one can be expanded and
// deleted.
func checkLimited(t *testing.T, p Pool, want Limit) {
	t.Helper()
	if r := create(t, p, 8*mib, QuotaRequired); r.Limit != want {
		t.Fatalf("limit %q, want %q", r.Limit, want)
	}
	written := fill(t, filepath.Join(p.Path(name), "first"))
	if written < 4*mib || written > 8*mib {
		t.Errorf("a volume of 8 MiB took %d bytes", written)
	}
	testkit.Must(t, p.Resize(name, 16*mib))
	if v := read(t, p).Volumes[name]; !v.Counted || v.Used < 4*mib {
		t.Errorf("got %+v, want about %d bytes counted", v, written)
	}
	if written += fill(t, filepath.Join(p.Path(name), "second")); written < 10*mib || written > 16*mib {
		t.Errorf("expanded to 16 MiB it took %d bytes", written)
	}
	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Tidy(t.Context()))
	if left, err := os.ReadDir(string(p)); len(left) > 0 || err != nil {
		t.Errorf("got %v, %v; want nothing left", left, err)
	}
}

// fill writes a file until the volume is full, and returns its size. Like root in a container, it
// lacks CAP_SYS_RESOURCE, for which ext4 waives limits.
func fill(t *testing.T, path string) (written int64) {
	t.Helper()
	f, err := os.Create(path)
	testkit.Must(t, err)
	defer f.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		var none [2]unix.CapUserData
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
		if err == nil {
			written, err = io.CopyN(f, rand.Reader, 32*mib)
		}
		done <- err
	}()
	if err := <-done; !errors.Is(err, unix.EDQUOT) && !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("after %d bytes: %v, want EDQUOT or ENOSPC", written, err)
	}
	return written
}
