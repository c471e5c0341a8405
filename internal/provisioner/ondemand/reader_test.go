package ondemand

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHungFilesystem(t *testing.T) {
	testenv.Need(t, "root")
	pool := dirpool.Class{HostDir: t.TempDir()}
	disk := hangingfs.Mount(t, pool.HostDir)
	r := reader{timeout: time.Millisecond}
	disk.Hang()
	for range 2 {
		if _, err := r.read(t.Context(), pool); err == nil {
			t.Error("a filesystem that hangs was read")
		}
		r.timeout = time.Hour // the second read must not wait
	}
	disk.Answer()
	testkit.Eventually(t, "the pool is read again", func() error {
		_, err := r.read(t.Context(), pool)
		return err
	})
}

func TestPoolThatTheHostHasReplacedIsNotRead(t *testing.T) {
	errReplaced := errors.New("replaced")
	r := reader{timeout: time.Hour, checkHostDir: func(string, string) error { return errReplaced }}
	if _, err := r.read(t.Context(), dirpool.Class{HostDir: t.TempDir()}); !errors.Is(err, errReplaced) {
		t.Errorf("got %v, want %v", err, errReplaced)
	}
}
