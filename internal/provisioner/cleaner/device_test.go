package cleaner

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A liar is a device that reports success whatever it does. It ignores discards, and
// writes to its last byte if that is stuck.
type liar struct {
	data    []byte
	stuck   bool
	written int
}

func (l *liar) ReadAt(p []byte, offset int64) (int, error) { return copy(p, l.data[offset:]), nil }
func (l *liar) Sync() error                                { return nil }
func (l *liar) Discard(int64, int64) error                 { return nil }
func (l *liar) WriteAt(p []byte, offset int64) (int, error) {
	l.written += copy(l.data[offset:], p)
	if l.stuck {
		l.data[len(l.data)-1] = 1
	}
	return len(p), nil
}

func (l *liar) device(c *Cleaner) *device {
	return newDevice(l, int64(len(l.data)), c.limiter, func(Progress) {})
}

func TestDeviceIsNotBelieved(t *testing.T) {
	const size = 3 * mib
	for name, tc := range map[string]struct {
		wipe    func(*device, context.Context) error
		written int
	}{
		"reset":     {(*device).reset, chunkSize},
		"discard":   {(*device).discard, chunkSize},
		"overwrite": {func(d *device, ctx context.Context) error { return d.overwrite(ctx, 2, 1) }, 3 * size},
	} {
		t.Run(name, func(t *testing.T) {
			l := &liar{data: make([]byte, size), stuck: true}
			l.data[size-1] = 1
			if err := tc.wipe(l.device(newCleaner()), t.Context()); !errors.Is(err, ErrNotClean) {
				t.Errorf("with a stuck byte: got %v, want %v", err, ErrNotClean)
			}
			l.stuck, l.written = false, 0
			must(t, tc.wipe(l.device(newCleaner()), t.Context()))
			if !bytes.Equal(l.data, make([]byte, size)) || l.written != tc.written {
				t.Errorf("wrote %d bytes, want %d and only zeros left", l.written, tc.written)
			}
		})
	}
}

// A rejecter is a device that advertises discards and fails them.
type rejecter struct{ liar }

func (*rejecter) Discard(int64, int64) error { return syscall.EREMOTEIO }

func TestFailedDiscardFallsBackToZeros(t *testing.T) {
	r := &rejecter{liar{data: bytes.Repeat([]byte{1}, mib)}}
	must(t, newDevice(r, mib, newCleaner().limiter, func(Progress) {}).discard(t.Context()))
	if !bytes.Equal(r.data, make([]byte, mib)) {
		t.Error("data is left")
	}
}

func TestRateIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{BytesPerSecond: mib})
		wipe := func(ctx context.Context) error {
			return (&liar{data: make([]byte, 2*mib)}).device(c).overwrite(ctx, 0, 1)
		}
		start := time.Now()
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				if err := wipe(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got, want := time.Since(start), 7*time.Second; got != want { // the first chunk is free
			t.Errorf("writing and reading 4 MiB took %v, want %v", got, want)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		if err := wipe(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the time limit", err)
		}
	})
}
