package treetar

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// captureChunk is the amount of content that is copied between two reports of progress.
const captureChunk = 8 << 20

// ErrOverBudget is returned when the changed files of a tree need more space than they may take.
var ErrOverBudget = errors.New("the changed files exceed the free space")

// CaptureConfig says what a capture starts from, and where it puts files.
type CaptureConfig struct {
	// Scanned is a recent inventory of the tree.
	Scanned *Inventory
	// Earlier describes the last copy of the tree that the archiver, such as restic, has stored.
	Earlier Ledger
	// Dir is an empty directory in which the content of the changed files is set aside.
	Dir string
	// Budget is the number of bytes that may be copied into Dir. Reflinks do not count.
	Budget int64
	// Progress is called for each file, and for each chunk that is copied.
	Progress func()
}

// A Capture is a tree as of one instant: the metadata of all files, and the content that an earlier
// copy lacks. Together with that copy it describes the tree completely.
type Capture struct {
	Inventory
	// Copied is the number of bytes that were taken from the budget.
	Copied int64

	cfg   CaptureConfig
	aside map[inode]bool // the files whose content is in cfg.Dir
}

// NewCapture captures a tree, which must not change meanwhile.
func NewCapture(ctx context.Context, tree Tree, cfg CaptureConfig) (*Capture, error) {
	scanned := make(map[string]*record, len(cfg.Scanned.records))
	for _, r := range cfg.Scanned.records {
		if r.settled {
			scanned[r.path] = r
		}
	}

	c := &Capture{cfg: cfg, aside: map[inode]bool{}}
	visit := func(e *entry) error {
		cfg.Progress()
		r, err := currentRecord(e, scanned[e.path])
		if err != nil {
			return err
		}
		c.records = append(c.records, r)
		if !r.hasContent() || cfg.Earlier.hasContentOf(r) || c.aside[r.inode()] {
			return nil
		}
		c.aside[r.inode()] = true
		return c.setAside(ctx, e, r)
	}
	if err := (walker{visit: visit}).walk(ctx, tree); err != nil {
		return nil, err
	}
	return c, nil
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

func (c *Capture) asidePath(r *record) string {
	return filepath.Join(c.cfg.Dir, fmt.Sprintf("%d-%d", r.device, r.number))
}

// setAside stores the content of a file in cfg.Dir, as a reflink if possible and otherwise as a copy.
func (c *Capture) setAside(ctx context.Context, e *entry, r *record) (err error) {
	from, err := e.openContent()
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(c.asidePath(r), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()

	if unix.IoctlFileClone(int(to.Fd()), int(from.Fd())) == nil {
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
		if err := c.copyExtent(ctx, to, from, data); err != nil {
			return err
		}
	}
	return to.Truncate(r.size)
}

func (c *Capture) copyExtent(ctx context.Context, to, from *os.File, data extent) error {
	for _, f := range []*os.File{to, from} {
		if _, err := f.Seek(data.offset, io.SeekStart); err != nil {
			return err
		}
	}
	for left := data.length; left > 0; left -= captureChunk {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		_, err := io.CopyN(to, from, min(left, captureChunk))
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

// BuildOutline creates an outline of the captured tree in the empty directory dir, which must be on the
// filesystem of [CaptureConfig.Dir]. An outline has every file with its metadata, but only the changed
// files have their content. Each unchanged file is only a hole of the right size. So the outline is
// valid only for an archiver that takes the unchanged files from the earlier copy.
//
// BuildOutline returns the ledger of the copy that the archiver will make.
func (c *Capture) BuildOutline(ctx context.Context, dir string) (Ledger, error) {
	b, err := newBuilder(dir)
	if err != nil {
		return nil, err
	}
	defer b.close()

	names := map[inode][]*record{}
	for _, r := range c.records {
		if r.hasLinks {
			names[r.inode()] = append(names[r.inode()], r)
		}
	}

	ledger := Ledger{}
	for _, r := range c.records {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		all := []*record{r}
		if r.hasLinks {
			all = names[r.inode()]
		}
		if err := c.addToOutline(b, r, all, ledger); err != nil {
			return nil, fmt.Errorf("%s: %w", r.path, err)
		}
	}
	return ledger, b.finish()
}

// addToOutline creates one file. names are the records of all its hard links, in the tree's order.
func (c *Capture) addToOutline(b *builder, r *record, names []*record, ledger Ledger) error {
	h := r.header()
	if first := names[0]; first != r {
		h.Typeflag = tar.TypeLink
		h.Linkname = first.path
		return b.add(h, nil)
	}
	if !r.hasContent() {
		return b.add(h, func(*os.File) error { return nil })
	}

	isAside := c.aside[r.inode()]
	var err error
	if isAside {
		h.ModTime = c.distinctTime(names)
		err = b.moveIn(c.asidePath(r), h)
	} else {
		err = b.add(h, func(f *os.File) error { return f.Truncate(r.size) })
	}
	if err != nil {
		return err
	}

	// The archiver must read exactly the files that were set aside, and it decides by their time. If the
	// filesystem had rounded the time, the archiver would store a hole, or skip new content.
	created, err := newEntry(node{b.innermost().File, path.Base(r.path)}, r.path)
	if err != nil {
		return err
	}
	modified := created.stamp().modified
	for _, name := range names {
		key := keyOf(name.path, r.size, modified)
		_, isSkipped := c.cfg.Earlier[key]
		if isSkipped == isAside {
			return fmt.Errorf("the filesystem of %s cannot store its modification time exactly", c.cfg.Dir)
		}
		ledger[key] = ledgerEntry{} // The next capture does not trust the content of a zero entry.
		if name.settled && modified == name.modified {
			ledger[key] = name.ledgerEntry()
		}
	}
	return nil
}

// distinctTime returns a modification time that makes the archiver read a changed file. That is usually
// the file's own time. If the earlier copy has the file with the same size and time, the archiver would
// skip it, so the time is advanced until it differs.
func (c *Capture) distinctTime(names []*record) time.Time {
	tick := time.Nanosecond
	if names[0].changed.Nsec == 0 {
		tick = time.Second // The filesystem seems to store whole seconds.
	}
	for modified := names[0].modified.time(); ; modified = modified.Add(tick) {
		isKnown := false
		for _, name := range names {
			_, known := c.cfg.Earlier[keyOf(name.path, name.size, instantOf(modified))]
			isKnown = isKnown || known
		}
		if !isKnown {
			return modified
		}
	}
}

// moveIn makes the file at from the regular file that h describes.
func (b *builder) moveIn(from string, h *tar.Header) error {
	parent, err := b.enter(path.Dir(h.Name))
	if err != nil {
		return err
	}
	n := node{parent.File, path.Base(h.Name)}
	if err := unix.Renameat(unix.AT_FDCWD, from, n.dirFD(), n.name); err != nil {
		return os.NewSyscallError("rename", err)
	}
	return b.restore(n, h.Name, h)
}
