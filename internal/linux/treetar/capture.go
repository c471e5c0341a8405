package treetar

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// captureChunk is the amount of content that is copied between two reports of progress.
	captureChunk = 8 << 20
	// cloneAlignment is a multiple of every block size. A reflink must begin at a block.
	cloneAlignment = 64 << 10
)

// ErrOverBudget is returned when the changed files of a tree need more space than they may take.
var ErrOverBudget = errors.New("the changed files exceed the free space")

// CaptureConfig says what a capture starts from, and where it puts content.
type CaptureConfig struct {
	// Scanned is a recent inventory of the tree.
	Scanned *Inventory
	// Spool is an empty file. It receives the content of the files that have changed after Since, so that
	// they can be read once the tree is in use again. If it is nil, nothing is set aside.
	Spool *os.File
	Since time.Time
	// Budget is the number of bytes that may be copied into Spool. Reflinks do not count.
	Budget int64
	// Progress is called for each file, and for each chunk that is copied.
	Progress func()
}

// A Capture is a tree as of one instant: the metadata of all files, and the content of those that have
// changed recently. The content of any other file is available for as long as its original is unchanged.
type Capture struct {
	Inventory
	// Copied is the number of bytes that were taken from the budget.
	Copied int64

	cfg       CaptureConfig
	offsets   map[inode]int64 // where the content of a file begins in the spool
	spoolSize int64
}

// NewCapture captures a tree, which must not change meanwhile.
func NewCapture(ctx context.Context, tree Tree, cfg CaptureConfig) (*Capture, error) {
	scanned := cfg.Scanned.settledByPath()
	c := &Capture{Inventory: Inventory{Started: cfg.Scanned.Started}, cfg: cfg, offsets: map[inode]int64{}}
	visit := func(e *entry) error {
		cfg.Progress()
		r, err := currentRecord(e, scanned[e.path])
		if err != nil {
			return err
		}
		c.records = append(c.records, r)
		if _, ok := c.offsets[r.inode()]; ok || cfg.Spool == nil || !c.hasChanged(r, cfg.Since) {
			return nil
		}
		return c.setAside(ctx, e, r)
	}
	if err := (walker{visit: visit}).walk(ctx, tree); err != nil {
		return nil, err
	}
	return c, nil
}

// Settled returns a capture of a tree that is in use. It lacks the files that are being written, and
// sets nothing aside. Its reader is expected to skip the files that have not changed after since.
func (i *Inventory) Settled(since time.Time) *Capture {
	records := slices.DeleteFunc(slices.Clone(i.records), func(r *record) bool { return r.hasContent() && !r.settled })
	return &Capture{Inventory: Inventory{Started: i.Started, records: records}, cfg: CaptureConfig{Since: since}}
}

// currentRecord returns the record of a file. If the file is unchanged, it reuses scanned, which
// may be nil, instead of reading the attributes again.
func currentRecord(e *entry, scanned *record) (*record, error) {
	if scanned == nil || scanned.stamp != e.stamp() {
		return newRecord(e)
	}
	if scanned.device == e.inode().device {
		return scanned, nil
	}
	// The same file has another device number if the capture reads a snapshot of the scanned tree.
	inSnapshot := *scanned
	inSnapshot.device = e.inode().device
	return &inSnapshot, nil
}

// setAside appends the content of a file to the spool, as a reflink if possible and otherwise as a copy.
func (c *Capture) setAside(ctx context.Context, e *entry, r *record) error {
	from, err := e.openContent()
	if err != nil {
		return err
	}
	defer from.Close()

	offset := (c.spoolSize + cloneAlignment - 1) / cloneAlignment * cloneAlignment
	c.offsets[r.inode()] = offset
	c.spoolSize = offset + r.size
	clone := &unix.FileCloneRange{Src_fd: int64(from.Fd()), Src_length: uint64(r.size), Dest_offset: uint64(offset)}
	if unix.IoctlFileCloneRange(int(c.cfg.Spool.Fd()), clone) == nil {
		return nil
	}

	extents, sparse := findData(from, r.size)
	if !sparse {
		extents = []extent{{0, r.size}}
	}
	for _, data := range extents {
		c.Copied += data.length
		if c.Copied > c.cfg.Budget {
			return ErrOverBudget
		}
		if err := c.copyExtent(ctx, from, data, offset); err != nil {
			return err
		}
	}
	return c.cfg.Spool.Truncate(c.spoolSize)
}

// copyExtent copies a part of the file whose content begins at base in the spool.
func (c *Capture) copyExtent(ctx context.Context, from *os.File, data extent, base int64) error {
	if _, err := from.Seek(data.offset, io.SeekStart); err != nil {
		return err
	}
	if _, err := c.cfg.Spool.Seek(base+data.offset, io.SeekStart); err != nil {
		return err
	}
	for left := data.length; left > 0; left -= captureChunk {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		_, err := io.CopyN(c.cfg.Spool, from, min(left, captureChunk))
		if errors.Is(err, io.EOF) {
			return errChanged
		}
		if err != nil {
			return err
		}
		c.cfg.Progress()
	}
	return nil
}

// A content yields the bytes that a file had when it was recorded, or an error.
type content interface {
	io.ReaderAt
	io.Closer
}

// open returns the content of a file. originals is the top of the captured tree.
func (c *Capture) open(originals *os.File, r *record) (content, error) {
	if offset, ok := c.offsets[r.inode()]; ok || r.size == 0 {
		return spooled{io.NewSectionReader(c.cfg.Spool, offset, r.size)}, nil
	}
	return openOriginal(originals, r)
}

// spooled is content that was set aside.
type spooled struct{ *io.SectionReader }

func (spooled) Close() error { return nil }

// An original is a file in the tree itself, which may be in use.
type original struct {
	file     *os.File
	recorded stamp
}

func openTop(dir string) (*os.File, error) { return os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0) }

func openOriginal(top *os.File, r *record) (content, error) {
	file, err := openBeneath(top, r.path)
	if err != nil {
		return nil, err
	}
	return original{file, r.stamp}, nil
}

// ReadAt returns errChanged unless the file still has its recorded stamp. A write stamps a file before a
// reader can see the new content, so the stamp is checked after the read.
func (o original) ReadAt(p []byte, offset int64) (int, error) {
	n, errRead := o.file.ReadAt(p, offset)
	var now entry
	if err := unix.Statx(int(o.file.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BASIC_STATS, &now.stat); err != nil {
		return 0, os.NewSyscallError("statx", err)
	}
	if now.stamp() != o.recorded {
		return 0, errChanged
	}
	return n, errRead
}

func (o original) Close() error { return o.file.Close() }
