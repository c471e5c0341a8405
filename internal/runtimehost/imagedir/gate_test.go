package imagedir

import (
	"bytes"
	"context"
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
