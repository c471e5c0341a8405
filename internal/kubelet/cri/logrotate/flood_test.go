package logrotate

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/logs/shop_web_uid/c/0.log"
		h := newHost(path)
		r := New(Config{Runtime: h, Reader: h, Writer: h, Containers: h.Containers, Log: slog.New(slog.DiscardHandler)})
		testkit.Run(t, r.Run)
		synctest.Wait()

		output := strings.Repeat("x", int(2*r.cfg.Policy.limit()))
		const step = 5 * time.Millisecond
		for i := range 1000 {
			h.do(func() {
				// A steady rate fills all files, and then the flood begins.
				written := maxRate / int(time.Second/step)
				if i < 500 {
					written /= 10
				}
				h.files[path] = output[:len(h.files[path])+written]
				total := 0
				for _, content := range h.files {
					total += len(content)
				}
				if total > len(output) {
					t.Fatalf("the logs have %d MiB", total>>20)
				}
			})
			r.logs[path].due.Notify() // as the writeWatcher does
			after(step)
		}

		if got := r.Problems(); len(got) != 1 || got[0].Object != health.Pod("shop", "web") || got[0].IsError() {
			t.Errorf("got %v, want a warning for the pod", got)
		}
		after(3 * floodWindow)
		if got := r.Problems(); len(got) > 0 {
			t.Errorf("after the flood: %v", got)
		}
	})
}

func TestWriteWatcher(t *testing.T) {
	w, err := newWriteWatcher()
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer w.events.Close()
	running.Go(w.run)

	log, err := os.Create(filepath.Join(t.TempDir(), "0.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for range 3 {
		written := notify.NewSignal()
		w.notifyOnce(log.Name(), written)
		if _, err := log.WriteString("line\n"); err != nil {
			t.Fatal(err)
		}
		<-written
	}
}
