package cleaner

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

const (
	// chunkSize is the size of one read or write, and inFlight the number of concurrent ones.
	chunkSize = 1 << 20
	inFlight  = 4

	// A zero-out is a request to the kernel to zero a range of the device. A wipe can be stopped only
	// between two system calls, so the range is adjusted until a request takes about rangeDuration.
	// It starts at firstRange bytes, and never exceeds maxRange.
	firstRange    = 64 << 20
	maxRange      = 16 << 30
	rangeDuration = time.Second
	// discardSize is the range of one discard request, in bytes.
	discardSize = 1 << 30

	// A marker is a non-zero block of markerSize bytes. It is written before a zero-out, and must read
	// as zero afterwards. A device of up to readBackSize bytes gets no markers and is read entirely,
	// which takes about as long.
	markers      = 16
	markerSize   = 4096
	readBackSize = 64 << 20

	checkpointInterval = 5 * time.Second
)

// storage is a block device. It may report success without having done the work, so the result is
// verified by reading. ReadAt and WriteAt are called concurrently.
type storage interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	// Discard is a hint. The range may read as anything afterwards, and may change between reads.
	Discard(offset, length int64) error
	// ZeroOut makes the range read as zeros until it is written again.
	ZeroOut(offset, length int64) error
}

type blockFile struct{ *os.File }

func (f blockFile) Discard(offset, length int64) error {
	return f.ioctl(unix.BLKDISCARD, offset, length)
}

// ZeroOut issues the kernel's write-zeroes operation. Punching a hole lets the device deallocate
// the range, so that a thin device remains thin, and fails unless the device guarantees zeros.
// BLKZEROOUT leaves the range allocated, and writes zeros itself if the device cannot.
func (f blockFile) ZeroOut(offset, length int64) error {
	if unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length) == nil {
		return nil
	}
	return f.ioctl(unix.BLKZEROOUT, offset, length)
}

func (f blockFile) ioctl(request uintptr, offset, length int64) error {
	span := [2]int64{offset, length}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(&span))); errno != 0 {
		return errno
	}
	return nil
}

// An extent is the bytes from start up to, and not including, end.
type extent struct{ start, end int64 }

// A position is a byte offset within a pass over the device.
type position struct {
	pass   int
	offset int64
}

// A device executes the built-in methods.
type device struct {
	storage  storage
	size     int64
	limiter  *rate.Limiter
	progress func(Progress)

	resume         position       // everything before it is done
	checkpoint     func(position) // receives positions that are durable
	lastCheckpoint time.Time

	zeros   []byte
	buffers chan []byte // inFlight chunks; each request in flight uses one of them
}

func newDevice(s storage, size int64, limiter *rate.Limiter, progress func(Progress)) *device {
	d := &device{
		storage:        s,
		size:           size,
		limiter:        limiter,
		progress:       progress,
		checkpoint:     func(position) {},
		lastCheckpoint: time.Now(),
		zeros:          blockdev.AlignedBuffer(chunkSize),
		buffers:        make(chan []byte, inFlight),
	}
	for range inFlight {
		d.buffers <- blockdev.AlignedBuffer(chunkSize)
	}
	return d
}

func (d *device) whole() extent { return extent{0, d.size} }

// signatureExtents returns where signatures can be: the bytes that identify a filesystem, a partition
// table or the like. They are near both ends (the last copy of a LUKS2 header is at 4 MiB), and at
// the two copies of a btrfs superblock.
func (d *device) signatureExtents() []extent {
	extents := []extent{{0, min(5<<20, d.size)}, {max(0, d.size-2<<20), d.size}}
	for _, start := range []int64{64 << 20, 256 << 30} {
		if start < d.size {
			extents = append(extents, extent{start, min(start+4096, d.size)})
		}
	}
	return extents
}

// reset discards the device and overwrites its signatures. A discard is only a hint, so its errors
// are ignored. Devices may ignore a discard wholly or partly. Some advertise the operation and then
// reject it with an I/O error.
func (d *device) reset(ctx context.Context) error {
	for offset := int64(0); offset < d.size && ctx.Err() == nil; offset += discardSize {
		d.progress(Progress{"discarding", offset, d.size})
		if d.storage.Discard(offset, min(discardSize, d.size-offset)) != nil {
			break // if the device has failed, so will the writes
		}
	}
	return d.zeroExtents(ctx, d.signatureExtents())
}

// zeroExtents overwrites extents with zeros and reads them back.
func (d *device) zeroExtents(ctx context.Context, extents []extent) error {
	for _, e := range extents {
		if err := d.chunks(ctx, "zeroing signatures", e, d.writeZeros, nil); err != nil {
			return err
		}
	}
	if err := d.storage.Sync(); err != nil {
		return err
	}
	return d.verifyZero(ctx, extents...)
}

// zeroOut has the kernel zero the device, and returns what it verified. If the device rejects the
// operation or does not honor it, zeroOut overwrites the device instead.
func (d *device) zeroOut(ctx context.Context, readBack bool) (verified string, err error) {
	// Markers expose a device that only claims to zero, even if most of it was zero before.
	verified = VerifiedZero
	check := []extent{d.whole()}
	if !readBack && d.size > readBackSize {
		verified = VerifiedZeroedOut
		check = d.markerExtents()
		if err := d.writeMarkers(check); err != nil {
			return "", err
		}
	}

	zeroErr := d.zeroRanges(ctx)
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	if zeroErr == nil {
		if err := d.verifyZero(ctx, check...); !errors.Is(err, ErrNotClean) {
			return verified, err
		}
	}

	// The zero-out has failed, so the progress recorded so far is void. If this attempt was resumed, it
	// covered only part of the device, and is repeated from the start.
	resumed := d.resume != position{}
	d.resume = position{}
	d.checkpoint(d.resume)
	if resumed {
		return d.zeroOut(ctx, readBack)
	}
	// The overwrite saves no checkpoints, because a wipe that resumed from one would use the failed
	// zero-out for the rest of the device.
	d.checkpoint = func(position) {}
	return VerifiedZero, d.overwrite(ctx, 0, 1)
}

// markerExtents returns the places of the markers, spread evenly from the first block to the last.
func (d *device) markerExtents() []extent {
	extents := make([]extent, markers)
	blocks := d.size/markerSize - 1
	for i := range extents {
		start := blocks * int64(i) / (markers - 1) * markerSize
		extents[i] = extent{start, start + markerSize}
	}
	return extents
}

func (d *device) writeMarkers(extents []extent) error {
	marker := blockdev.AlignedBuffer(markerSize)
	copy(marker, bytes.Repeat([]byte{0xa5}, markerSize))
	for _, e := range extents {
		if e.start < d.resume.offset {
			continue
		}
		if _, err := d.storage.WriteAt(marker, e.start); err != nil {
			return fmt.Errorf("write a marker at byte %d: %w", e.start, err)
		}
	}
	return nil
}

// zeroRanges issues one zero-out request at a time. The kernel serializes concurrent requests, but
// splits each into many device requests that are in flight together.
func (d *device) zeroRanges(ctx context.Context) error {
	offset := d.resume.offset
	size := int64(firstRange)
	for offset < d.size {
		d.progress(Progress{"zeroing", offset, d.size})
		if d.limiter.Limit() != rate.Inf {
			size = chunkSize // throttle accounts for at most one chunk at a time
		}
		n := min(size, d.size-offset)
		if err := d.throttle(ctx, n); err != nil {
			return err
		}
		start := time.Now()
		if err := d.storage.ZeroOut(offset, n); err != nil {
			return err
		}
		if elapsed := time.Since(start); elapsed < rangeDuration/4 {
			size = min(4*size, maxRange)
		} else if elapsed > rangeDuration {
			size = max(size/4, chunkSize)
		}
		offset += n
		if d.checkpointDue() {
			if err := d.saveCheckpoint(position{0, offset}); err != nil {
				return err
			}
		}
	}
	return d.storage.Sync()
}

// overwrite makes randomPasses passes with random bytes, then zeroPasses (at least one) with zeros,
// and reads the device back.
func (d *device) overwrite(ctx context.Context, randomPasses, zeroPasses int) error {
	passes := randomPasses + zeroPasses
	start := d.resume.offset
	for pass := d.resume.pass; pass < passes; pass++ {
		write := d.writeZeros
		if pass < randomPasses {
			write = d.writeRandom
		}
		step := fmt.Sprintf("overwriting (pass %d of %d)", pass+1, passes)
		if err := d.chunks(ctx, step, extent{start, d.size}, write, &pass); err != nil {
			return err
		}
		// Without a sync, the device's cache could merge the passes.
		if err := d.storage.Sync(); err != nil {
			return err
		}
		start = 0
	}
	return d.verifyZero(ctx, d.whole())
}

func (d *device) writeZeros(buf []byte, offset int64) error {
	_, err := d.storage.WriteAt(d.zeros[:len(buf)], offset)
	return err
}

func (d *device) writeRandom(buf []byte, offset int64) error {
	var seed [32]byte
	rand.Read(seed[:])
	_, _ = mathrand.NewChaCha8(seed).Read(buf) // it never fails
	_, err := d.storage.WriteAt(buf, offset)
	return err
}

func (d *device) verifyZero(ctx context.Context, extents ...extent) error {
	checkChunk := func(buf []byte, offset int64) error {
		if _, err := d.storage.ReadAt(buf, offset); err != nil {
			return err
		}
		if !bytes.Equal(buf, d.zeros[:len(buf)]) {
			return fmt.Errorf("%w: the device returns data where it should return zeros", ErrNotClean)
		}
		return nil
	}

	for _, e := range extents {
		if err := d.chunks(ctx, "verifying", e, checkChunk, nil); err != nil {
			return err
		}
	}
	return nil
}

// chunks calls do for each chunk of an extent, with a buffer of the chunk's size, at the permitted
// rate and up to inFlight at a time. It returns when all calls have returned. If pass is not nil,
// it saves checkpoints of that pass.
func (d *device) chunks(ctx context.Context, step string, e extent, do func(buf []byte, offset int64) error, pass *int) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var requests sync.WaitGroup
	for offset := e.start; offset < e.end; offset += chunkSize {
		d.progress(Progress{step, offset, d.size})
		if pass != nil && d.checkpointDue() {
			requests.Wait()
			if ctx.Err() == nil {
				if err := d.saveCheckpoint(position{*pass, offset}); err != nil {
					return err
				}
			}
		}
		n := min(chunkSize, e.end-offset)
		if d.throttle(ctx, n) != nil {
			break
		}
		buf := <-d.buffers
		requests.Go(func() {
			if err := do(buf[:n], offset); err != nil {
				fail(fmt.Errorf("%s at byte %d: %w", step, offset, err))
			}
			d.buffers <- buf
		})
	}
	requests.Wait()
	return context.Cause(ctx)
}

func (d *device) checkpointDue() bool { return time.Since(d.lastCheckpoint) >= checkpointInterval }

// saveCheckpoint reports p once the writes before it are durable.
func (d *device) saveCheckpoint(p position) error {
	if err := d.storage.Sync(); err != nil {
		return err
	}
	d.lastCheckpoint = time.Now()
	d.checkpoint(p)
	return nil
}

// throttle waits until n bytes may be transferred. It does not use Limiter.WaitN, which fails
// early if the wait would pass the context's deadline, and with an error that is not the context's.
func (d *device) throttle(ctx context.Context, n int64) error {
	if delay := d.limiter.ReserveN(time.Now(), int(min(n, chunkSize))).Delay(); delay > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		}
	}
	return context.Cause(ctx)
}
