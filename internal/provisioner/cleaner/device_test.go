package cleaner

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A fakeDevice is a device in memory that can misbehave in the ways that real ones do.
type fakeDevice struct {
	stuck          bool          // its last byte is never zero
	ignoresZeroOut bool          // and reports success
	err            error         // of Discard and ZeroOut
	latency        time.Duration // of a write

	mu                    sync.Mutex // guards the fields below
	data                  []byte
	discarded             bool // it reads as zeros, for the time being
	written, zeroed, read int
	active, mostActive    int
	unsynced              bool
}

func (f *fakeDevice) ReadAt(p []byte, offset int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.read += copy(p, f.data[offset:])
	if f.discarded {
		clear(p)
	}
	if f.stuck && int(offset)+len(p) == len(f.data) {
		p[len(p)-1] = 1
	}
	return len(p), nil
}

func (f *fakeDevice) WriteAt(p []byte, offset int64) (int, error) {
	f.mu.Lock()
	f.active++
	f.mostActive = max(f.mostActive, f.active)
	f.mu.Unlock()
	time.Sleep(f.latency)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active--
	f.written, f.unsynced = f.written+copy(f.data[offset:], p), true
	return len(p), nil
}

func (f *fakeDevice) Sync() error {
	f.unsynced = false
	return nil
}

func (f *fakeDevice) Discard(int64, int64) error {
	f.discarded = f.err == nil && !f.stuck
	return f.err
}

func (f *fakeDevice) ZeroOut(offset, length int64) error {
	if f.err == nil && !f.ignoresZeroOut {
		clear(f.data[offset : offset+length])
		f.zeroed, f.unsynced = f.zeroed+int(length), true
	}
	return f.err
}

func (f *fakeDevice) device(c *Cleaner) *device {
	return newDevice(f, int64(len(f.data)), c.limiter, func(Progress) {})
}

func (f *fakeDevice) blank() bool { return bytes.Count(f.data, []byte{0}) == len(f.data) }

func (d *device) zero(ctx context.Context) error {
	_, err := d.zeroOut(ctx, false)
	return err
}

func (d *device) shred(ctx context.Context) error { return d.overwrite(ctx, 2, 1) }

func TestDeviceIsNotBelieved(t *testing.T) {
	const size = 3 * mib
	for name, tc := range map[string]struct {
		wipe    func(*device, context.Context) error
		written int
	}{
		"reset":     {(*device).reset, size + 2*mib},
		"discard":   {(*device).zero, size},
		"overwrite": {(*device).shred, 3 * size},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeDevice{data: bytes.Repeat([]byte{1}, size), stuck: true, ignoresZeroOut: true}
			if err := tc.wipe(f.device(newCleaner()), t.Context()); !errors.Is(err, ErrNotClean) {
				t.Errorf("with a stuck byte: got %v, want %v", err, ErrNotClean)
			}
			// A discard makes this device read as zeros while it still holds the data.
			f = &fakeDevice{data: bytes.Repeat([]byte{1}, size), ignoresZeroOut: true}
			testkit.Must(t, tc.wipe(f.device(newCleaner()), t.Context()))
			if !f.blank() || f.written != tc.written {
				t.Errorf("wrote %d bytes, want %d and only zeros left", f.written, tc.written)
			}
		})
	}
}

func TestZeroOutOfALargeDevice(t *testing.T) {
	const size = readBackSize + 3*mib + 512
	for name, tc := range map[string]struct {
		ignores, readBack bool
		verified          string
		read              int
	}{
		"honored":   {verified: VerifiedZeroedOut, read: markers * markerSize},
		"read back": {readBack: true, verified: VerifiedZero, read: size},
		"ignored":   {ignores: true, verified: VerifiedZero, read: markerSize + size},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeDevice{data: make([]byte, size), ignoresZeroOut: tc.ignores}
			f.data[size/2+12345] = 1 // where no sample is taken
			verified, err := f.device(newCleaner()).zeroOut(t.Context(), tc.readBack)
			switch {
			case err != nil:
				t.Error(err)
			case verified != tc.verified:
				t.Errorf("verification: got %q, want %q", verified, tc.verified)
			case f.read != tc.read:
				t.Errorf("bytes read: got %v, want %v", f.read, tc.read)
			case !f.blank():
				t.Error("the device is not blank")
			case f.unsynced:
				t.Error("the device was not synced")
			}
		})
	}
}

func TestFailedDiscardFallsBackToZeros(t *testing.T) {
	for _, wipe := range []func(*device, context.Context) error{(*device).zero, (*device).reset} {
		f := &fakeDevice{data: bytes.Repeat([]byte{1}, mib), err: syscall.EREMOTEIO}
		testkit.Must(t, wipe(f.device(newCleaner()), t.Context()))
		if !f.blank() {
			t.Error("data is left")
		}
	}
}

func TestWritesAreConcurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeDevice{data: make([]byte, 12*mib), latency: time.Millisecond}
		testkit.Must(t, f.device(newCleaner()).shred(t.Context()))
		if f.mostActive != inFlight {
			t.Errorf("%d writes were in flight, want %d", f.mostActive, inFlight)
		}
	})
}

// TestResume interrupts a wipe at each of its checkpoints, and resumes it from there.
func TestResume(t *testing.T) {
	const size = 16 * mib
	for name, tc := range map[string]struct {
		wipe   func(*device, context.Context) error
		passes int
	}{"discard": {(*device).zero, 1}, "overwrite": {(*device).shred, 3}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeDevice{data: bytes.Repeat([]byte{1}, size), latency: 2 * time.Second}
				snapshots := map[position][]byte{}
				d := f.device(New(Config{BytesPerSecond: mib}))
				d.checkpoint = func(p position) {
					if f.unsynced || f.active > 0 {
						t.Errorf("checkpoint %v is not durable", p)
					}
					snapshots[p] = slices.Clone(f.data)
				}
				testkit.Must(t, tc.wipe(d, t.Context()))
				if len(snapshots) < 2*tc.passes {
					t.Fatalf("got only %d checkpoints", len(snapshots))
				}
				for p, data := range snapshots {
					f := &fakeDevice{data: data}
					d := f.device(newCleaner())
					d.resume = p
					testkit.Must(t, tc.wipe(d, t.Context()))
					if got, want := f.written+f.zeroed, (tc.passes-p.pass)*size-int(p.offset); got != want || !f.blank() {
						t.Errorf("from %v: wiped %d bytes (blank: %v), want %d", p, got, f.blank(), want)
					}
				}
			})
		})
	}
}

func TestResumeStartsOverIfTheWipedPartHoldsData(t *testing.T) {
	f := &fakeDevice{data: bytes.Repeat([]byte{1}, readBackSize+mib)}
	d := f.device(newCleaner())
	d.resume.offset = 8 * mib
	testkit.Must(t, d.zero(t.Context()))
	if !f.blank() {
		t.Error("data is left")
	}
}

func TestRateIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{BytesPerSecond: mib})
		wipe := func(ctx context.Context) error {
			return (&fakeDevice{data: make([]byte, 2*mib)}).device(c).overwrite(ctx, 0, 1)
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
