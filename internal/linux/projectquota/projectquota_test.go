package projectquota

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestIsManaged(t *testing.T) {
	for project, want := range map[uint32]bool{0: false, 1: false, 1 << 20: false, First - 1: false, First: true, End - 1: true, End: false} {
		if got := IsManaged(project); got != want {
			t.Errorf("IsManaged(%d) = %v, want %v", project, got, want)
		}
	}
}

// TestWithoutQuota checks that a filesystem without project quota is left unchanged.
func TestWithoutQuota(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	if _, err := Assign(dir, Limit{Bytes: 1 << 20}); !errors.Is(err, ErrNone) || !strings.Contains(err.Error(), dir) {
		t.Errorf("Assign: %v, want ErrNone of %s", err, dir)
	}
	if _, err := Read(dir); !errors.Is(err, ErrNone) {
		t.Errorf("Read: %v, want ErrNone", err)
	}
	if err := Free(dir); err != nil {
		t.Errorf("Free: %v", err)
	}
	none := filepath.Join(dir, "none")
	if _, err := Read(none); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Read of a missing directory: %v", err)
	}
	if err := Free(none); err != nil {
		t.Errorf("Free of a missing directory: %v", err)
	}
	link := filepath.Join(dir, "link")
	if err := os.Symlink("/", link); err != nil {
		t.Fatal(err)
	}
	if _, err := Assign(link, Limit{}); err == nil || errors.Is(err, ErrNone) {
		t.Errorf("Assign to a link: %v, want an error", err)
	}
}

// each runs a test in a new directory on every filesystem with project quota.
func each(t *testing.T, test func(t *testing.T, dir string)) {
	for _, disk := range testenv.QuotaDirs(t) {
		t.Run(filepath.Base(disk), func(t *testing.T) {
			dir, err := os.MkdirTemp(disk, "project-") //nolint:usetesting // t.TempDir is on another disk
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := os.RemoveAll(dir); err != nil {
					t.Error(err)
				}
			})
			test(t, dir)
		})
	}
}

func TestQuota(t *testing.T) {
	each(t, func(t *testing.T, dir string) {
		const limit, slack = 8 << 20, 1 << 20
		made, err := Assign(dir, Limit{Bytes: limit, Slack: slack})
		if err != nil {
			t.Fatal(err)
		}
		if !IsManaged(made.Project) || made.Limit != limit || made.Inodes != 1 {
			t.Errorf("assigned %+v, want a managed project with one inode and the limit", made)
		}
		for i := range 50 {
			sub := filepath.Join(dir, fmt.Sprint(i%5), "sub")
			if err := os.MkdirAll(sub, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(sub, fmt.Sprint(i)), make([]byte, i*999), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		unix.Sync() // delayed allocation has assigned no blocks yet
		walked, err := diskusage.Measure(t.Context(), dir, diskusage.Options{})
		if err != nil {
			t.Fatal(err)
		}
		used, err := Read(dir)
		if err != nil {
			t.Fatal(err)
		}
		if used.Bytes != walked.Bytes || used.Inodes != walked.Inodes || used.Project != made.Project {
			t.Errorf("quota reports %+v, a walk %+v", used, walked)
		}

		var disk unix.Statfs_t
		if err := unix.Statfs(dir, &disk); err != nil {
			t.Fatal(err)
		}
		if size := disk.Blocks * uint64(disk.Bsize); size != limit {
			t.Errorf("statfs reports %d bytes, want the limit of %d", size, limit)
		}

		if _, err := Read(filepath.Join(dir, "1")); !errors.Is(err, ErrNone) {
			t.Errorf("subdirectory: %v, want ErrNone", err)
		}

		// Assign again, as after a restart: same project, new limit.
		again, err := Assign(dir, Limit{})
		if err != nil || again.Project != made.Project || again.Limit != 0 {
			t.Errorf("assigned again: %+v, %v; want project %d without a limit", again, err, made.Project)
		}

		if err := Free(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(dir); !errors.Is(err, ErrNone) {
			t.Errorf("freed: %v, want ErrNone", err)
		}
		if err := Free(dir); err != nil {
			t.Errorf("freed again: %v", err)
		}
	})
}

func TestAssignRejectsNonEmptyDir(t *testing.T) {
	each(t, func(t *testing.T, dir string) {
		if err := os.WriteFile(filepath.Join(dir, "f"), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := Assign(dir, Limit{}); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("got %v, want ErrNotEmpty", err)
		}
		if _, err := Read(dir); !errors.Is(err, ErrNone) {
			t.Errorf("a project was assigned anyway: %v", err)
		}
	})
}

func TestConcurrentAssign(t *testing.T) {
	each(t, func(t *testing.T, dir string) {
		var mu sync.Mutex
		projects := map[uint32]bool{}
		var wg sync.WaitGroup
		const count = 40
		for i := range count {
			wg.Go(func() {
				sub := filepath.Join(dir, fmt.Sprint(i))
				if err := os.Mkdir(sub, 0o755); err != nil {
					t.Error(err)
					return
				}
				used, err := Assign(sub, Limit{})
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				projects[used.Project] = true
			})
		}
		wg.Wait()
		if len(projects) != count {
			t.Errorf("%d projects for %d directories", len(projects), count)
		}
	})
}

// TestLimit checks that statfs reports the limit and that writes fail slightly above it.
func TestLimit(t *testing.T) {
	each(t, func(t *testing.T, dir string) {
		const limit, slack = 8 << 20, 4 << 20
		if _, err := Assign(dir, Limit{limit, slack}); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "over"), make([]byte, limit+slack/4), 0o644); err != nil {
			t.Errorf("little more than its size: %v", err)
		}
		unix.Sync()
		used, err := Read(dir)
		if err != nil || used.Bytes <= limit || used.Limit != limit {
			t.Errorf("read %+v, %v; want more than the limit", used, err)
		}
		var disk unix.Statfs_t
		if err := unix.Statfs(dir, &disk); err != nil {
			t.Fatal(err)
		}
		if size, left := disk.Blocks*uint64(disk.Bsize), disk.Bavail; size != limit || left != 0 {
			t.Errorf("statfs reports %d bytes, %d blocks left, want %d and none", size, left, limit)
		}
		err = withoutSysResource(func() error {
			return os.WriteFile(filepath.Join(dir, "far over"), make([]byte, 2*slack), 0o644)
		})
		if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
			t.Errorf("far more than its size: %v, want an out-of-space error", err)
		}
	})
}

// withoutSysResource calls f on a thread without CAP_SYS_RESOURCE, with which ext4 would ignore
// limits.
func withoutSysResource(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var data [2]unix.CapUserData
		if err := unix.Capget(&header, &data[0]); err != nil {
			done <- err
			return
		}
		data[0].Effective &^= 1 << unix.CAP_SYS_RESOURCE
		if err := unix.Capset(&header, &data[0]); err != nil {
			done <- err
			return
		}
		done <- f()
	}()
	return <-done
}

// TestForeign checks that other owners' projects are left unchanged, including one with an ID in
// the managed range.
func TestForeign(t *testing.T) {
	each(t, func(t *testing.T, dir string) {
		f, err := open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer f.close()
		_, flags, err := f.project()
		if err != nil {
			t.Fatal(err)
		}
		const theirs = 42
		if err := f.setProject(theirs, flags|inherit); err != nil {
			t.Fatal(err)
		}
		below := filepath.Join(dir, "below")
		if err := os.Mkdir(below, 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := Assign(below, Limit{}); !errors.Is(err, ErrForeign) {
			t.Errorf("in a foreign project: %v, want ErrForeign", err)
		}
		if err := Free(dir); err != nil {
			t.Error(err)
		}
		if project, _, err := f.project(); err != nil || project != theirs {
			t.Errorf("project %d, %v, want theirs", project, err)
		}
		if used, err := Read(dir); err != nil || IsManaged(used.Project) || used.Inodes != 2 {
			t.Errorf("read %+v, %v", used, err)
		}
	})
}
