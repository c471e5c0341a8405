package ondemand

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestHungFilesystem(t *testing.T) {
	testenv.Need(t, "root")
	pool := dirpool.Pool(t.TempDir())
	disk := hangingfs.Mount(t, string(pool))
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
