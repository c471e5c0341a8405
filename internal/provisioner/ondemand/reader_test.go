package ondemand

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestHungFilesystem(t *testing.T) {
	testenv.Need(t, "root")
	pool := dirpool.Pool(t.TempDir())
	disk := hangingfs.Mount(t, string(pool))
	r := reader{timeout: time.Millisecond, hung: map[dirpool.Pool]chan readResult{}}
	disk.Hang()
	for range 2 {
		if _, err := r.read(t.Context(), pool); err == nil {
			t.Error("a filesystem that hangs was read")
		}
		r.timeout = time.Hour // the second read must not wait
	}
	disk.Answer()
	r.hung[pool] <- <-r.hung[pool] // wait for the first read to finish
	if _, err := r.read(t.Context(), pool); err != nil {
		t.Errorf("after the filesystem recovered: %v", err)
	}
}
