package imagedir

import (
	"bytes"
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// TestGate changes an archive, and checks which image a container that starts just then gets.
func TestGate(t *testing.T) {
	const ref = "reg.example/a:1"
	for name, test := range map[string]struct {
		change         func(w *world)
		waits, renewed bool
	}{
		"unchanged":           {func(*world) {}, false, false},
		"another archive":     {func(w *world) { w.put("b.tar", w.archive("2", "reg.example/b:1")) }, false, false},
		"replaced":            {func(w *world) { w.put("a.tar", w.archive("2", ref)) }, true, true},
		"replaced by garbage": {func(w *world) { w.put("a.tar", []byte("garbage")) }, true, false},
		"removed":             {func(w *world) { w.remove("a.tar") }, true, false},
		"renamed and replaced": {func(w *world) {
			w.remove("a.tar")
			w.put("b.tar", w.archive("2", ref))
		}, true, true},
		"replaced while the node is down": {func(w *world) {
			w.stop()
			w.put("a.tar", w.archive("2", ref))
			w.run()
		}, true, true},
		"the directory is gone": {func(w *world) { _ = os.RemoveAll(w.dir) }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.put("a.tar", w.archive("1", ref))
				w.run()
				defer func() { w.stop() }()
				w.advance(soon)
				old, _, _ := w.runtime.Image(t.Context(), ref)

				test.change(w)
				began := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				err := w.d.cfg.Gate.wait(ctx, ref)
				id, _, _ := w.runtime.Image(t.Context(), ref)
				if waited := time.Since(began); err != nil || (waited > 0) != test.waits || (id != old) != test.renewed {
					t.Errorf("waited %v, %v; the image is new: %t", waited, err, id != old)
				}
			})
		})
	}
}

// TestGateReleasesEachArchive copies two archives, and starts a container while the first is being imported.
func TestGateReleasesEachArchive(t *testing.T) {
	const ref = "reg.example/a:1"
	for name, test := range map[string]struct {
		earlier string // the file from which the image has been imported before
		fail    error
	}{
		"new":      {},
		"replaced": {earlier: "a.tar"},
		"renamed":  {earlier: "old.tar"},
		"failing":  {fail: errors.New("the disk is full")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				if test.earlier != "" {
					w.put(test.earlier, w.archive("1", ref))
					w.run()
					w.advance(soon)
					w.stop()
					w.remove(test.earlier)
				}
				w.put("a.tar", w.archive("2", ref))
				w.put("b.tar", w.archive("3", "reg.example/b:1"))
				w.runtime.importTime = time.Hour
				w.runtime.fail = test.fail
				w.run()
				defer w.stop()
				w.advance(time.Minute)

				if err := w.d.cfg.Gate.wait(t.Context(), ref); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if got := w.d.Archives()[1]; got.State != Importing {
					t.Errorf("the container starts when %s is %s, want %s", got.File, got.State, Importing)
				}
			})
		})
	}
}

// An archive that 0.2.0 imported is imported once more, for its digests.
func TestRecordWithoutDigests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.put("a.tar", w.archive("1", "reg.example/a:1"))
		w.run()
		w.advance(soon)
		w.stop()
		state, err := os.ReadFile(w.state)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(w.state, bytes.ReplaceAll(state, []byte(`,"digests":true`), nil), 0o600); err != nil {
			t.Fatal(err)
		}
		w.run()
		defer w.stop()
		w.advance(3 * checkPeriod)
		w.imports(2)
	})
}
