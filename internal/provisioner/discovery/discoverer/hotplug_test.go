package discoverer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	goleak.VerifyTestMain(m)
}

// watch runs a Watcher whose consumer polls only when signalled. await returns when the latest poll
// has returned want.
func watch(t *testing.T, look func() bool) (w *Watcher, await func(want bool)) {
	var seen atomic.Value
	w = NewWatcher(slog.New(slog.NewTextHandler(t.Output(), nil)), func() { seen.Store(look()) })
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		if err := w.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return w, func(want bool) {
		t.Helper()
		testkit.Until(t, "the change is announced", func() bool { return seen.Load() == want })
	}
}

func fileHas(path, text string) func() bool {
	return func() bool {
		content, _ := os.ReadFile(path)
		return bytes.Contains(content, []byte(text))
	}
}

func TestFolderThatComesAndGoes(t *testing.T) {
	top := t.TempDir()
	entry := top + "/not/yet/entry"
	w, await := watch(t, func() bool {
		_, err := os.Lstat(entry)
		return err == nil
	})
	await(false)
	w.SetInterest(Interest{Dirs: []string{filepath.Dir(entry)}})
	for range 20 {
		if err := os.MkdirAll(entry, 0o755); err != nil {
			t.Fatal(err)
		}
		await(true)
		if err := os.RemoveAll(top + "/not"); err != nil {
			t.Fatal(err)
		}
		await(false)
	}
}

func TestMount(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	w, await := watch(t, fileHas("/proc/self/mountinfo", dir))
	w.SetInterest(Interest{Dirs: []string{filepath.Dir(dir)}})
	await(false)
	disktest.Tmpfs(t, dir)
	await(true)
	disktest.Unmount(t, dir)
	await(false)
}

func TestUnrelatedChangesCauseNoScan(t *testing.T) {
	testenv.Need(t, "root")
	dir, elsewhere := t.TempDir(), t.TempDir()
	volume := dir + "/volume"
	testkit.Must(t, os.Mkdir(volume, 0o755))
	var scans atomic.Int32
	var isMounted atomic.Bool
	w := NewWatcher(slog.New(slog.DiscardHandler), func() {
		scans.Add(1)
		isMounted.Store(fileHas("/proc/self/mountinfo", volume)())
	})
	w.SetInterest(Interest{Dirs: []string{dir}})
	defer testkit.Run(t, w.Run)()
	const initial = 2 // one at the start, and one for the Interest
	testkit.Until(t, "the watcher has started", func() bool { return scans.Load() == initial })

	for i := range 20 {
		disktest.Tmpfs(t, fmt.Sprint(elsewhere, "/", i))
	}
	disktest.Loop(t, 1<<20)
	disktest.Tmpfs(t, volume)
	testkit.Until(t, "the volume is announced", isMounted.Load)
	if got := scans.Load() - initial; got != 1 {
		t.Errorf("got %d scans, want only the one for the volume", got)
	}
}

func TestMountThrottle(t *testing.T) {
	const short, long = minMountPause, maxMountPause
	for name, test := range map[string]struct {
		rest time.Duration // from the end of a pause to the next change
		want []time.Duration
	}{
		"rare changes":     {long, []time.Duration{short, short, short, short, short, short, short}},
		"constant changes": {0, []time.Duration{short, short, short, short, long - mountBurst*short, long, long}},
	} {
		var throttle mountThrottle
		var got []time.Duration
		for now := time.Unix(1000, 0); len(got) < len(test.want); now = throttle.until.Add(test.rest) {
			throttle.pause(now)
			got = append(got, throttle.until.Sub(now))
		}
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("%s: pauses (-want +got):\n%s", name, diff)
		}
	}
}

func TestDeviceGrows(t *testing.T) {
	d := disktest.Loop(t, 2048*512)
	w, await := watch(t, fileHas("/sys/block/"+filepath.Base(d.Path)+"/size", "4096"))
	w.SetInterest(Interest{AnyDevice: true})
	await(false)
	d.Grow(4096 * 512)
	await(true)
}

func FuzzInotifyEvents(f *testing.F) {
	f.Add([]byte("awaited\x00"))
	f.Add([]byte("stranger\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, padded []byte) {
		watches := dirWatches{names: map[int][]string{0: {"awaited"}}}
		watches.relevant(padded) // whatever it is, it does not panic
		event := append(binary.NativeEndian.AppendUint32(make([]byte, 12), uint32(len(padded))), padded...)
		name := string(bytes.TrimRight(padded, "\x00"))
		if got, want := watches.relevant(event), name == "" || name == "awaited"; got != want {
			t.Errorf("event for %q: got %v, want %v", name, got, want)
		}
	})
}
