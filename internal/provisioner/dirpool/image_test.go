package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func imagePool(t *testing.T) Pool {
	t.Helper()
	testenv.Need(t, "root", "loop")
	p := Pool(t.TempDir())
	t.Cleanup(func() { testkit.Must(t, p.DetachAll()) })
	return p
}

func TestImage(t *testing.T) {
	p := imagePool(t)
	create(t, p, mib, QuotaImage)
	testkit.Must(t, p.Attach(name))
	switch v := read(t, p).Volumes[name]; {
	case v.Err != nil:
		t.Errorf("the volume is damaged: %v", v.Err)
	case !v.Empty:
		t.Error("the volume is not empty")
	case !v.Enforced:
		t.Error("the volume's limit is not enforced")
	}
	first := filepath.Join(p.Path(name), "first")
	written := fill(t, first)
	if written < mib/2 || written > mib {
		t.Errorf("a volume of 1 MiB took %d bytes", written)
	}

	t.Log("after a reboot there is nothing to mount until it is attached")
	testkit.Must(t, p.DetachAll())
	if _, err := os.Stat(p.Path(name)); !errors.Is(err, fs.ErrNotExist) || !read(t, p).Volumes[name].Detached {
		t.Errorf("the data directory of a detached volume: %v", err)
	}
	testkit.Must(t, p.Attach(name))
	if info, err := os.Stat(first); err != nil || info.Size() < written {
		t.Errorf("got %v, %v; want %d bytes", info, err, written)
	}

	testkit.Must(t, p.Resize(name, 16*mib))
	if written += fill(t, filepath.Join(p.Path(name), "second")); written < 12*mib || written > 16*mib {
		t.Errorf("expanded to 16 MiB it took %d bytes", written)
	}
	testkit.Must(t, p.Discard(name))
	testkit.Must(t, p.Tidy(t.Context()))
}

// A restarted provisioner in a container must find the loop device that pods still use.
func TestImageInUse(t *testing.T) {
	p, pod := imagePool(t), t.TempDir()
	create(t, p, mib, QuotaImage)
	testkit.Must(t, p.Attach(name))
	disktest.Bind(t, p.Path(name), pod)
	if err := p.Discard(name); !errors.Is(err, ErrMounted) {
		t.Errorf("got %v, want ErrMounted", err)
	}
	testkit.Must(t, p.DetachAll())
	testkit.Must(t, p.Attach(name))
	var used, attached unix.Stat_t
	testkit.Must(t, unix.Stat(pod, &used))
	testkit.Must(t, unix.Stat(p.Path(name), &attached))
	if used.Dev != attached.Dev {
		t.Error("the file has two loop devices")
	}
}

// The agent and "holdfast restore" both attach a new volume.
func TestImageIsAttachedConcurrently(t *testing.T) {
	p := imagePool(t)
	create(t, p, mib, QuotaImage)
	for range 5 {
		testkit.Must(t, p.DetachAll())
		errs := make([]error, 4)
		var attach sync.WaitGroup
		for i := range errs {
			attach.Go(func() { errs[i] = p.Attach(name) })
		}
		attach.Wait()
		testkit.Must(t, errors.Join(errs...))
	}
}

// The agent mounts the image that a restore has just unmounted in order to replace it.
func TestImageIsAttachedDuringItsReplacement(t *testing.T) {
	p, tools := imagePool(t), t.TempDir()
	create(t, p, mib, QuotaImage)
	record, err := p.Record(name)
	testkit.Must(t, err)
	built := filepath.Join(string(p), ".built")
	record, err = Build(built, record, QuotaImage, func(dir string) error { return os.WriteFile(dir+"/restored", nil, 0o600) })
	testkit.Must(t, err)
	testkit.Must(t, p.Detach(name))

	checking, proceed := tools+"/checking", tools+"/proceed"
	testkit.Must(t, errors.Join(unix.Mkfifo(checking, 0o600), unix.Mkfifo(proceed, 0o600)))
	testkit.Must(t, os.WriteFile(tools+"/e2fsck", fmt.Appendf(nil, "#!/bin/sh\n: >%s; cat %s\n", checking, proceed), 0o700))
	t.Setenv("PATH", tools+":"+os.Getenv("PATH"))
	attached, swapped := make(chan error, 1), make(chan error, 1)
	go func() { attached <- p.Attach(name) }()
	_, err = os.ReadFile(checking)
	testkit.Must(t, err)

	go func() { swapped <- p.Swap(name, built, record, p.replacedName(name), time.Hour) }()
	waitsForLock := regexp.MustCompile(fmt.Sprintf(`-> FLOCK .* %d `, os.Getpid()))
	testkit.Eventually(t, "the swap to end or to wait", func() error {
		locks, err := os.ReadFile("/proc/locks")
		if err == nil && len(swapped) == 0 && !waitsForLock.Match(locks) {
			return errors.New("it is still working")
		}
		return err
	})
	testkit.Must(t, os.WriteFile(proceed, nil, 0o600))
	testkit.Must(t, errors.Join(<-attached, <-swapped))

	testkit.Must(t, os.Remove(tools+"/e2fsck"))
	testkit.Must(t, p.Attach(name))
	if _, err := os.Stat(p.Path(name) + "/restored"); err != nil {
		t.Errorf("the volume shows the replaced image: %v", err)
	}
}

func TestImageIsMoved(t *testing.T) {
	from, to := imagePool(t), imagePool(t)
	create(t, from, 2*mib, QuotaImage)
	testkit.Must(t, from.Attach(name))
	testkit.Must(t, os.WriteFile(filepath.Join(from.Path(name), "file"), nil, 0o600))
	testkit.Must(t, Node{ID: "a"}.Move(t.Context(), from, to, QuotaAuto, func(string, *Volume) {}))
	testkit.Must(t, to.Attach(name))
	switch v := read(t, to).Volumes[name]; {
	case v.Limit != ImageFile:
		t.Errorf("limit: got %v, want %v", v.Limit, ImageFile)
	case v.Empty:
		t.Error("the volume has lost its file")
	case v.Err != nil:
		t.Errorf("the volume is damaged: %v", v.Err)
	}
}

func TestCopyHasLostItsQuota(t *testing.T) {
	for _, limit := range []Limit{ProjectQuota, QuotaGroup} {
		p := Pool(t.TempDir())
		r := create(t, p, mib, QuotaNever)
		r.Limit = limit
		testkit.Must(t, p.Update(name, r))
		testkit.Must(t, p.Resize(name, 2*mib))
		if v := read(t, p).Volumes[name]; v.Enforced || v.Bytes != 2*mib {
			t.Errorf("%s: got %+v, want 2 MiB that nothing enforces", limit, v)
		}
	}
}
