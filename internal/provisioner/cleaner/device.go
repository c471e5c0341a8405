package cleaner

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// How many bytes one system call handles. A wipe can be stopped between two.
const (
	chunkSize   = 1 << 20
	discardSize = 1 << 30
)

// storage is a block device. Its successes are not believed.
type storage interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Discard(offset, length int64) error
}

type blockFile struct{ *os.File }

func (f blockFile) Discard(offset, length int64) error {
	span := [2]int64{offset, length}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.BLKDISCARD, uintptr(unsafe.Pointer(&span))); errno != 0 {
		return errno
	}
	return nil
}

// An extent is the bytes from start up to, and not including, end.
type extent struct{ start, end int64 }

// A device carries out the built-in methods. Each ends with reading back what it zeroed.
type device struct {
	storage    storage
	size       int64
	limiter    *rate.Limiter
	progress   func(Progress)
	buf, zeros []byte
}

func newDevice(s storage, size int64, limiter *rate.Limiter, progress func(Progress)) *device {
	return &device{s, size, limiter, progress, blockdev.AlignedBuffer(chunkSize), blockdev.AlignedBuffer(chunkSize)}
}

func (d *device) whole() extent { return extent{0, d.size} }

// signatureExtents returns where signatures can be: near both ends (the last copy of a
// LUKS2 header is at 4 MiB), and at the two copies of a btrfs superblock.
func (d *device) signatureExtents() []extent {
	extents := []extent{{0, min(5<<20, d.size)}, {max(0, d.size-2<<20), d.size}}
	for _, start := range []int64{64 << 20, 256 << 30} {
		if start < d.size {
			extents = append(extents, extent{start, min(start+4096, d.size)})
		}
	}
	return extents
}

func (d *device) reset(ctx context.Context) error {
	return d.discardAndZero(ctx, d.signatureExtents()...)
}

func (d *device) discard(ctx context.Context) error { return d.discardAndZero(ctx, d.whole()) }

// discardAndZero discards the whole device and sees to it that extents are zero. A
// discard is only a hint, which devices ignore in whole or in part, and which some
// advertise and then reject with an I/O error.
func (d *device) discardAndZero(ctx context.Context, extents ...extent) error {
	for offset := int64(0); offset < d.size && ctx.Err() == nil; offset += discardSize {
		d.progress(Progress{"discarding", offset, d.size})
		if d.storage.Discard(offset, min(discardSize, d.size-offset)) != nil {
			break // if the device is broken, reading it fails too
		}
	}
	for _, e := range extents {
		if err := d.zeroRemains(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

// zeroRemains overwrites only the chunks that are not zero, so a thin device stays thin.
func (d *device) zeroRemains(ctx context.Context, e extent) error {
	written := extent{e.end, e.start}
	err := d.chunks(ctx, "checking the discard", e, func(offset int64, n int) error {
		if zero, err := d.isZero(offset, n); zero || err != nil {
			return err
		}
		if err := d.throttle(ctx, n); err != nil {
			return err
		}
		written = extent{min(written.start, offset), offset + int64(n)}
		_, err := d.storage.WriteAt(d.zeros[:n], offset)
		return err
	})
	if err != nil {
		return err
	}
	if err := d.storage.Sync(); err != nil {
		return err
	}
	return d.verifyZero(ctx, written)
}

// overwrite makes some passes with random bytes and then some, at least one, with zeros.
func (d *device) overwrite(ctx context.Context, randomPasses, zeroPasses int) error {
	var seed [32]byte
	rand.Read(seed[:])
	random := mathrand.NewChaCha8(seed)
	passes := randomPasses + zeroPasses
	for pass := range passes {
		step := fmt.Sprintf("overwriting (pass %d of %d)", pass+1, passes)
		err := d.chunks(ctx, step, d.whole(), func(offset int64, n int) error {
			data := d.zeros[:n]
			if pass < randomPasses {
				data = d.buf[:n]
				_, _ = random.Read(data) // it never fails
			}
			_, err := d.storage.WriteAt(data, offset)
			return err
		})
		if err != nil {
			return err
		}
		if err := d.storage.Sync(); err != nil { // or the device's cache could merge the passes
			return err
		}
	}
	return d.verifyZero(ctx, d.whole())
}

func (d *device) verifyZero(ctx context.Context, e extent) error {
	return d.chunks(ctx, "verifying", e, func(offset int64, n int) error {
		if zero, err := d.isZero(offset, n); zero || err != nil {
			return err
		}
		return fmt.Errorf("%w: the device returns data where it should return zeros", ErrNotClean)
	})
}

func (d *device) isZero(offset int64, n int) (bool, error) {
	if _, err := d.storage.ReadAt(d.buf[:n], offset); err != nil {
		return false, err
	}
	return bytes.Equal(d.buf[:n], d.zeros[:n]), nil
}

// chunks calls do for each chunk of an extent, at the permitted rate.
func (d *device) chunks(ctx context.Context, step string, e extent, do func(offset int64, n int) error) error {
	for offset := e.start; offset < e.end; offset += chunkSize {
		d.progress(Progress{step, offset - e.start, e.end - e.start})
		n := int(min(chunkSize, e.end-offset))
		err := d.throttle(ctx, n)
		if err == nil {
			err = do(offset, n)
		}
		if err != nil {
			return fmt.Errorf("%s at byte %d: %w", step, offset, err)
		}
	}
	return nil
}

// throttle waits until n bytes may be transferred. Limiter.WaitN would give up ahead of
// a deadline, with an error that is not the context's.
func (d *device) throttle(ctx context.Context, n int) error {
	if delay := d.limiter.ReserveN(time.Now(), n).Delay(); delay > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		}
	}
	return context.Cause(ctx)
}
