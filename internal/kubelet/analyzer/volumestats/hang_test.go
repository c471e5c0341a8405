package volumestats

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// counted counts the calls of the real measurer.
type counted struct {
	measurer
	mu    sync.Mutex // guards calls
	calls map[string]int
}

func (c *counted) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	c.mu.Lock()
	c.calls[path]++
	c.mu.Unlock()
	return c.measurer.Measure(ctx, path)
}

func (c *counted) count(path string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls[path]
}

// volumeDirs maps volume names to paths, for every pod.
type volumeDirs map[string]string

func (f volumeDirs) Paths(types.UID) map[string]string { return f }

func (volumeDirs) IsLost(types.UID, string) bool { return false }

// When a real filesystem hangs, its volume keeps its stats, marked stale, with one attempt in
// flight. Neither other volumes nor shutdown wait for it.
func TestRealHang(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	paths := volumeDirs{"bad": filepath.Join(dir, "bad"), "good": filepath.Join(dir, "good")}
	for _, path := range paths {
		if err := os.Mkdir(path, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	fs := hangingfs.Mount(t, paths["bad"])
	p := pod("u", "bad", "good")
	disk := &counted{measurer: volumeplugin.New(volumeplugin.Config{Dir: dir, Log: slog.New(slog.DiscardHandler)}), calls: map[string]int{}}
	a, stop := run(t, Config{
		Pods: func() []*v1.Pod { return []*v1.Pod{p} }, Paths: paths, Measurer: disk,
		Period: 100 * time.Millisecond, Timeout: 50 * time.Millisecond, Log: slog.New(slog.DiscardHandler),
	})
	wantStats := func(what string, ok func(bad, good *podvolumes.Measurement) bool) {
		t.Helper()
		testkit.Eventually(t, what, func() error {
			known := map[string]*podvolumes.Measurement{}
			for _, m := range a.Volumes(p) {
				known[m.Name] = &m
			}
			if !ok(known["bad"], known["good"]) {
				return fmt.Errorf("bad: %+v, good: %+v", known["bad"], known["good"])
			}
			return nil
		})
	}
	isFresh := func(bad, good *podvolumes.Measurement) bool {
		return bad != nil && !bad.Stale && *bad.CapacityBytes == hangingfs.Size && bad.Method == podvolumes.ByFilesystem && good != nil && !good.Stale
	}
	wantStats("both have stats", isFresh)
	// Stale stats last less than a second, so a round that misses them does not count.
	for round, seen := 0, 0; seen < 2; round++ {
		if round == 10 {
			t.Fatalf("stale stats were seen in %d of %d rounds", seen, round)
		}
		fs.Hang()
		fs.AwaitAsked(t)
		wantStats("one is stale", func(bad, good *podvolumes.Measurement) bool {
			stale := bad != nil && bad.Stale && *bad.CapacityBytes == hangingfs.Size && good != nil
			if stale {
				seen++
			}
			return stale || bad == nil
		})
		attempts, others := disk.count(paths["bad"]), disk.count(paths["good"])
		wantStats("the other is measured, and the old stats are dropped", func(bad, good *podvolumes.Measurement) bool {
			return bad == nil && good != nil && !good.Stale && disk.count(paths["good"]) > others+5
		})
		if n := disk.count(paths["bad"]); n != attempts {
			t.Errorf("%d more attempts on the hung volume", n-attempts)
		}
		fs.Answer()
		wantStats("both have stats again", isFresh)
	}
	fs.Hang()
	fs.AwaitAsked(t)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		stop()
	}()
	select {
	case <-finished:
	case <-time.After(30 * time.Second):
		t.Error("shutdown waits for the hung volume")
		fs.Answer()
		<-finished
	}
	fs.Answer()
}
