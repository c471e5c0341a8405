package diskprobe

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// Findings are the result of probing a volume.
type Findings struct {
	Hazards []Hazard
	// Empty indicates that a mount point contains at most an empty lost+found, or that a device has no
	// signature and its first and last MiB are zero. It does not prove a wipe.
	Empty      bool
	Signatures []string // on a device, by blkid's names
	Content    string   // human-readable, such as "ext4" or "nothing"
	// Filesystem is the type of the filesystem on a device, if a kubelet would mount it.
	Filesystem string
	// Digest changes if either end of a device changes, or a mount point stops being empty.
	Digest string
	// Writes is the write counter of a device before it was read.
	Writes WriteCounter
	// Root describes the root directory of a mount point. It is nil if the attributes are too many to
	// read, in which case the mount point is not Empty.
	Root *RootAttributes
}

// Probe returns the hazards and the content of an entry of the latest Scan or Inspect. The error
// matches ErrReplaced if the entry has become another volume since.
//
// It briefly opens a device exclusively, which would fail a concurrent mount or mkfs: do not probe
// a volume that a pod may be about to use.
func (inv *Inventory) Probe(ctx context.Context, e Entry) (Findings, error) {
	if e.Err != nil {
		return Findings{}, e.Err
	}
	v := inv.lastView.Load()
	findings, err := fscall.Do(ctx, &inv.calls, v.timeoutKey(e.Path), inv.timeout, func() (Findings, error) { return v.probe(ctx, e, inv.newView) })
	if err != nil {
		return Findings{}, fmt.Errorf("probe %q: %w", e.Path, err)
	}
	return findings, nil
}

// Invalidate makes the next Probe or Recheck of e read the device, even if it seems idle. The kernel
// does not count the writes of another host to a shared disk.
func (inv *Inventory) Invalidate(e Entry) { inv.media.forget(e.Identity.Device) }

// Recheck returns the content of an entry, without hazards. Unlike Probe it does not open a device
// exclusively, so it is safe on a volume that a pod may be about to use.
func (inv *Inventory) Recheck(ctx context.Context, e Entry) (Findings, error) {
	v := inv.lastView.Load()
	findings, err := fscall.Do(ctx, &inv.calls, v.timeoutKey(e.Path), inv.timeout, func() (Findings, error) {
		h, err := v.open(e.Path)
		if err != nil {
			return Findings{}, err
		}
		defer h.file.Close()
		if err := checkSame(e.Identity, h.id); err != nil {
			return Findings{}, err
		}
		return v.cachedContent(h)
	})
	if err != nil {
		return Findings{}, fmt.Errorf("check %q: %w", e.Path, err)
	}
	return findings, nil
}

func (v *view) cachedContent(h *handle) (Findings, error) {
	if h.id.Kind != Block {
		return content(h.file, h.id)
	}
	return readCached(v.media, h.id.Device, "content", func() (Findings, error) { return content(h.file, h.id) })
}

func (v *view) probe(ctx context.Context, e Entry, newView func() *view) (Findings, error) {
	h, err := v.open(e.Path)
	if err != nil {
		return Findings{}, err
	}
	defer h.file.Close()
	if err := checkSame(e.Identity, h.id); err != nil {
		return Findings{}, err
	}

	found, err := v.hazards(h)
	if err == nil && found.has(InUse) {
		found, err = newView().hazards(h) // the user may have left since the scan
	}
	if err != nil {
		return Findings{}, err
	}
	if !found.has(InUse) {
		// An exclusive open reveals the users that the kernel's tables do not list.
		switch volume, err := h.openExclusive(ctx, unix.O_RDONLY, 20*time.Millisecond); {
		case errors.Is(err, errBusy):
			found.addf(InUse, "%v", err)
		case err != nil:
			return Findings{}, err
		default:
			volume.Release()
		}
	}
	findings, err := v.cachedContent(h)
	findings.Hazards = found
	return findings, err
}

// content returns the findings of an open volume, without its hazards.
func content(file *os.File, id Identity) (Findings, error) {
	if id.Kind == Block {
		return deviceContent(file, id)
	}
	root, err := ReadRoot(file)
	if errors.Is(err, ErrTooManyAttributes) {
		return Findings{Content: "too many extended attributes", Digest: "attributes"}, nil
	} else if err != nil {
		return Findings{}, err
	}

	names, err := firstNames(file, ".")
	if err != nil {
		return Findings{}, err
	}
	if slices.Equal(names, []string{"lost+found"}) {
		if inside, err := firstNames(file, "lost+found"); err == nil {
			names = inside
		}
	}
	if len(names) > 0 {
		// The findings name no file, because file names are the tenant's data too.
		return Findings{Content: "files", Digest: "files", Root: root}, nil
	}
	return Findings{Empty: true, Content: "nothing", Digest: emptyDigest, Root: root}, nil
}

const emptyDigest = "empty"

func deviceContent(file *os.File, id Identity) (Findings, error) {
	writes := writeCounter(id)
	ends, err := readEnds(blockdev.DirectReader{File: file}, id.Size)
	if err != nil {
		return Findings{}, err
	}
	c, err := blockdev.Scan(ends, id.Size)
	if err != nil {
		return Findings{}, err
	}

	found := Findings{
		Empty:      c.Blank(),
		Signatures: c.Names,
		Content:    c.String(),
		Filesystem: c.Filesystem(),
		Digest:     emptyDigest,
		Writes:     writes,
	}
	if !found.Empty {
		found.Digest = fmt.Sprintf("%x", sha256.Sum256(slices.Concat(ends.head, ends.tail)))
	}
	return found, nil
}

// deviceEnds serves reads of the first and the last MiB of a device from memory. Nearly all of the
// hundred small reads of a signature scan fall there.
type deviceEnds struct {
	device     io.ReaderAt
	head, tail []byte
	tailStart  int64
}

func readEnds(device io.ReaderAt, size int64) (deviceEnds, error) {
	edge := min(blockdev.Edge, size)
	e := deviceEnds{device: device, head: make([]byte, edge), tail: make([]byte, edge), tailStart: size - edge}
	if _, err := device.ReadAt(e.head, 0); err != nil {
		return e, err
	}
	_, err := device.ReadAt(e.tail, e.tailStart)
	return e, err
}

func (e deviceEnds) ReadAt(p []byte, offset int64) (int, error) {
	switch end := offset + int64(len(p)); {
	case end <= int64(len(e.head)):
		return copy(p, e.head[offset:]), nil
	case offset >= e.tailStart && end <= e.tailStart+int64(len(e.tail)):
		return copy(p, e.tail[offset-e.tailStart:]), nil
	}
	return e.device.ReadAt(p, offset)
}

// firstNames returns at most two of the names in a directory of parent.
func firstNames(parent *os.File, name string) ([]string, error) {
	dir, err := openDirectory(parent, name)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	return names, err
}
