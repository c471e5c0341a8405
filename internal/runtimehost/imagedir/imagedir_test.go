package imagedir

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeRuntime keeps images in memory.
type fakeRuntime struct {
	importTime time.Duration

	mu      sync.Mutex
	fail    error
	ids     map[string]string
	pinned  map[string]bool
	imports int
}

func (f *fakeRuntime) Image(_ context.Context, ref string) (id string, pinned bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ids[ref], f.pinned[ref], f.fail
}

func (f *fakeRuntime) Import(_ context.Context, archive io.Reader, images []ociimage.Named) error {
	time.Sleep(f.importTime)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail != nil {
		return f.fail
	}
	if _, err := io.Copy(io.Discard, archive); err != nil {
		return err
	}
	f.imports++
	for _, img := range images {
		f.ids[img.Ref], f.pinned[img.Ref] = img.IDs[0], true
	}
	return nil
}

func (f *fakeRuntime) Pin(_ context.Context, ref string, pinned bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pinned[ref] = pinned
	return f.fail
}

func (f *fakeRuntime) do(what func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	what()
}

// A world is a directory, a runtime and what the Dir reported.
type world struct {
	t       *testing.T
	dir     string
	state   string
	runtime *fakeRuntime
	unused  Unused
	lists   *Lists
	d       *Dir
	stop    func()

	mu       sync.Mutex
	problems []string
	imported []string
	updates  []bool
}

func newWorld(t *testing.T) *world {
	root := t.TempDir()
	w := &world{t: t, dir: filepath.Join(root, "images"), state: filepath.Join(root, "images.json"), runtime: &fakeRuntime{ids: map[string]string{}, pinned: map[string]bool{}}}
	if err := os.Mkdir(w.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return w
}

// run starts a Dir, as a new process would.
func (w *world) run() {
	cfg := Config{
		Dir: w.dir, StateFile: w.state, Unused: w.unused, Lists: w.lists, Log: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		Report: func(problems []manifest.Problem) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.problems = nil
			for _, f := range problems {
				w.problems = append(w.problems, f.String())
			}
		},
		Imported: func(refs []string, isUpdate bool) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.updates = append(w.updates, isUpdate)
			w.imported = append(w.imported, slices.DeleteFunc(refs, func(ref string) bool { return strings.Contains(ref, "@") })...)
		},
	}
	if w.unused == (Unused{}) {
		cfg.Runtime = w.runtime
	}
	w.d = New(cfg)
	// A goroutine that waits for inotify would stop the bubble's clock.
	w.d.watch.open = func() (*fsnotify.Watcher, error) { return nil, errors.New("none in a bubble") }
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.d.Run(ctx) }()
	synctest.Wait() // the first scan is done
	w.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			w.t.Errorf("Run: %v", err)
		}
	}
}

// archive returns an image archive. Different content gives a different image.
func (w *world) archive(content string, refs ...string) []byte {
	w.t.Helper()
	var buf bytes.Buffer
	_, err := ociimage.Build(&buf, ociimage.Image{Refs: refs, Files: map[string]ociimage.File{"/f": {Mode: 0o644, Content: []byte(content)}}})
	if err != nil {
		w.t.Fatal(err)
	}
	return buf.Bytes()
}

// put writes a file with the bubble's time as its modification time.
func (w *world) put(name string, data []byte) {
	w.t.Helper()
	path := filepath.Join(w.dir, name)
	err := os.WriteFile(path, data, 0o644)
	if err == nil {
		err = os.Chtimes(path, time.Now(), time.Now())
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) remove(name string) {
	w.t.Helper()
	if err := os.Remove(filepath.Join(w.dir, name)); err != nil {
		w.t.Fatal(err)
	}
}

// advance advances the clock.
func (w *world) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// is compares the files' states.
func (w *world) is(want ...string) {
	w.t.Helper()
	var got []string
	for _, a := range w.d.Archives() {
		got = append(got, strings.TrimSpace(a.File+" "+string(a.State)+" "+strings.Join(a.Images, " ")))
	}
	if diff := cmp.Diff(got, want); diff != "" {
		w.t.Errorf("archives: got -, want +:\n%s", diff)
	}
}

// wantProblems compares the problems by substring.
func (w *world) wantProblems(want ...string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.problems) != len(want) {
		w.t.Errorf("got faults %q, want %q", w.problems, want)
		return
	}
	for i := range want {
		if !strings.Contains(w.problems[i], want[i]) {
			w.t.Errorf("got problem %q, want %q in it", w.problems[i], want[i])
		}
	}
}

// pins compares the names of the pinned images.
func (w *world) pins(want ...string) {
	w.t.Helper()
	w.runtime.mu.Lock()
	defer w.runtime.mu.Unlock()
	var got []string
	for _, ref := range slices.Sorted(maps.Keys(w.runtime.pinned)) {
		if w.runtime.pinned[ref] {
			got = append(got, ref)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("pinned: got %q, want %q", got, want)
	}
}

func (w *world) imports(want int) {
	w.t.Helper()
	w.runtime.mu.Lock()
	defer w.runtime.mu.Unlock()
	if w.runtime.imports != want {
		w.t.Errorf("got %d imports, want %d", w.runtime.imports, want)
	}
}

// soon is long enough for the next scan to act.
const soon = period + settleTime + time.Second

func TestDir(t *testing.T) {
	const a, b = "reg.example/a:1", "reg.example/b:1"
	for name, test := range map[string]func(w *world){
		"there at start, restart, gone": func(w *world) {
			w.put("a.tar", w.archive("1", a, b))
			w.advance(settleTime)
			w.run()
			w.advance(0)
			w.is("a.tar imported " + a + " " + b)
			w.pins(a, b)
			w.wantProblems()
			w.stop()
			w.run()
			w.advance(soon)
			w.imports(1)
			if diff := cmp.Diff(w.imported, []string{a, b}); diff != "" {
				w.t.Errorf("came: got -, want +:\n%s", diff)
			}
			w.remove("a.tar")
			w.advance(soon)
			w.is()
			w.pins()
			w.wantProblems()
			w.runtime.do(func() {
				if len(w.runtime.ids) != 2 {
					w.t.Errorf("images are gone: %v", w.runtime.ids)
				}
			})
		},
		"an archive that a restore has left is no update": func(w *world) {
			w.run()
			w.stop()
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.stop()

			if err := os.Remove(w.state); err != nil {
				w.t.Fatal(err)
			}
			w.run()
			w.advance(soon)
			w.put("a.tar", w.archive("2", a))
			w.advance(soon)
			if diff := cmp.Diff(w.updates, []bool{true, false, true}); diff != "" {
				w.t.Errorf("updates: got -, want +:\n%s", diff)
			}
		},
		"removed while stopped": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.pins(a)
			w.stop()
			w.remove("a.tar")
			w.run()
			w.advance(soon)
			w.pins()
		},
		"copied slowly": func(w *world) {
			data := w.archive("1", a)
			w.run()
			w.put("a.tar", data[:2000])
			w.advance(period + time.Second)
			w.is("a.tar waiting")
			w.wantProblems()
			w.put("a.tar", data)
			w.advance(soon)
			w.is("a.tar imported " + a)
		},
		"cut, and replaced": func(w *world) {
			w.put("a.tar", w.archive("1", a)[:2000])
			w.run()
			w.advance(soon + incompleteTimeout)
			w.is("a.tar wrong")
			w.wantProblems("images/a.tar: the archive is incomplete")
			w.put("a.tar", w.archive("1", a))
			w.advance(soon)
			w.is("a.tar imported " + a)
			w.wantProblems()
		},
		"a valid archive becomes invalid": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.put("a.tar", []byte(strings.Repeat("no archive ", 200)))
			w.advance(soon)
			w.is("a.tar wrong " + a)
			w.pins(a)
			w.wantProblems("not a tar file")
			w.remove("a.tar")
			w.advance(soon)
			w.wantProblems()
			w.pins()
		},
		"another version, another name": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.put("a.tar", w.archive("2", b))
			w.advance(soon)
			w.is("a.tar imported " + b)
			w.pins(b)
		},
		"two of one name": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.put("b.tar", w.archive("2", a))
			w.put("same.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.is("a.tar imported "+a, "b.tar wrong", "same.tar imported "+a)
			w.wantProblems("images/b.tar: the name " + a + " conflicts with a different image in a.tar")
			w.remove("a.tar")
			w.remove("same.tar")
			w.advance(soon)
			w.is("b.tar imported " + a)
			w.pins(a)
			w.wantProblems()
		},
		"removed from the runtime, and unpinned": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.put("b.tar", w.archive("1", b))
			w.run()
			w.advance(soon)
			w.runtime.do(func() {
				delete(w.runtime.ids, a)
				delete(w.runtime.pinned, a)
				w.runtime.pinned[b] = false
			})
			w.advance(checkPeriod + soon)
			w.pins(a, b)
			w.imports(3)
		},
		"pulled since": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.runtime.do(func() { w.runtime.ids[a] = "newer" })
			w.advance(checkPeriod + soon)
			w.imports(1)
		},
		"the runtime is down": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.runtime.fail = errors.New("no response")
			w.run()
			w.advance(soon)
			w.is("a.tar wrong")
			w.wantProblems("the runtime could not import it: no response; the import will be retried")
			w.runtime.do(func() { w.runtime.fail = nil })
			w.advance(maxBackoff)
			w.is("a.tar imported " + a)
			w.wantProblems()
		},
		"files that are not archives": func(w *world) {
			w.put("README.md", []byte("hello"))
			w.put(".a.tar.swp", []byte("half"))
			w.put("b.tar.xz", []byte("x"))
			if err := os.Symlink("nowhere.tar", filepath.Join(w.dir, "link.tar")); err != nil {
				w.t.Fatal(err)
			}
			w.run()
			w.advance(soon)
			w.is("b.tar.xz wrong", "link.tar wrong")
			w.wantProblems("decompress it", "link.tar: no such file")
			w.remove("link.tar")
			w.advance(soon)
			w.wantProblems("decompress it")
		},
		"the directory disappears and returns": func(w *world) {
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			if err := os.Rename(w.dir, w.dir+".away"); err != nil {
				w.t.Fatal(err)
			}
			w.advance(soon)
			w.wantProblems("no such file or directory; restore the directory")
			w.pins(a)
			if err := os.Rename(w.dir+".away", w.dir); err != nil {
				w.t.Fatal(err)
			}
			w.advance(soon)
			w.wantProblems()
			w.imports(1)
		},
		"no directory": func(w *world) {
			if err := os.Remove(w.dir); err != nil {
				w.t.Fatal(err)
			}
			w.run()
			w.advance(soon)
			w.wantProblems()
		},
		"another's runtime": func(w *world) {
			w.unused = Unused{"this node uses an external runtime", "ctr images import"}
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.is("a.tar wrong")
			w.wantProblems("images/a.tar: this node uses an external runtime; ctr images import " + w.dir + "/a.tar")
			w.remove("a.tar")
			w.advance(soon)
			w.wantProblems()
		},
		"a broken state file": func(w *world) {
			if err := os.WriteFile(w.state, []byte("{"), 0o600); err != nil {
				w.t.Fatal(err)
			}
			w.put("a.tar", w.archive("1", a))
			w.run()
			w.advance(soon)
			w.imports(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t) // outside the bubble, so that the directory outlives it
			synctest.Test(t, func(t *testing.T) {
				w.t = t
				test(w)
				w.stop()
			})
		})
	}
}

func TestNewerStateFileIsLeftAlone(t *testing.T) {
	w := newWorld(t)
	const newer = `{"version":2}`
	if err := os.WriteFile(w.state, []byte(newer), 0o600); err != nil {
		t.Fatal(err)
	}
	d := New(Config{Dir: w.dir, StateFile: w.state, Runtime: w.runtime, Log: slog.New(slog.DiscardHandler)})
	if err := d.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "newer Holdfast") {
		t.Errorf("got %v", err)
	}
	if data, err := os.ReadFile(w.state); err != nil || string(data) != newer {
		t.Errorf("got %q, %v", data, err)
	}
}

// TestEvents detects a file through inotify, in real time.
func TestEvents(t *testing.T) {
	w := newWorld(t)
	imported := make(chan []string, 1)
	d := New(Config{
		Dir: w.dir, StateFile: w.state, Runtime: w.runtime, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Report: func([]manifest.Problem) {}, Imported: func(refs []string, _ bool) { imported <- refs },
	})
	d.period = time.Hour // so that only an event can trigger the import
	// A file moved here with an old modification time is imported immediately.
	move := func(name, ref string) {
		tmp := filepath.Join(filepath.Dir(w.dir), name)
		err := os.WriteFile(tmp, w.archive("1", ref), 0o644)
		if err == nil {
			err = os.Chtimes(tmp, time.Time{}, time.Now().Add(-time.Hour))
		}
		if err == nil {
			err = os.Rename(tmp, filepath.Join(w.dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	move("a.tar", "reg.example/a:1")
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- d.Run(ctx) }()
	if got := <-imported; len(got) != 2 || got[0] != "reg.example/a:1" { // and its digest
		t.Errorf("at start: got %q", got)
	}
	move("b.tar", "reg.example/b:1")
	if got := <-imported; len(got) != 2 || got[0] != "reg.example/b:1" { // and its digest
		t.Errorf("by an event: got %q", got)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
