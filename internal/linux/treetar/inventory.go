package treetar

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// fineTick exceeds the resolution of the clock that stamps files, and coarseTick exceeds the
	// resolution of a filesystem that stores whole seconds.
	fineTick   = 100 * time.Millisecond
	coarseTick = 2 * time.Second
	// SettleTime is how long after its last change a file is settled on most filesystems; see [Scan].
	SettleTime = 2 * fineTick
	// longestWrite is how long after its timestamp a write call may still be changing a file.
	longestWrite = time.Hour
)

// An instant is a timestamp of a file.
type instant struct {
	Sec  int64
	Nsec uint32
}

func instantOf(t time.Time) instant { return instant{t.Unix(), uint32(t.Nanosecond())} }

func (i instant) time() time.Time { return time.Unix(i.Sec, int64(i.Nsec)) }

// A stamp is the metadata that changes whenever the content or an attribute of a file does.
type stamp struct {
	number   uint64 // the inode number
	size     int64
	modified instant // mtime
	changed  instant // ctime
}

func (e *entry) stamp() stamp {
	return stamp{
		number:   e.stat.Ino,
		size:     int64(e.stat.Size),
		modified: instant{e.stat.Mtime.Sec, e.stat.Mtime.Nsec},
		changed:  instant{e.stat.Ctime.Sec, e.stat.Ctime.Nsec},
	}
}

// isSettled reports whether a change after now is certain to give the file another stamp.
func (s stamp) isSettled(now time.Time) bool {
	tick := fineTick
	if s.changed.Nsec == 0 {
		tick = coarseTick
	}
	// A restic repository stores times as text, and alters those whose year has more than four digits.
	year := s.modified.time().UTC().Year()
	isStorable := year >= 0 && year <= 9999
	return isStorable && now.Sub(s.changed.time()).Abs() > tick
}

// A record is all of a file but its content. It is a third of the size of a tar.Header.
type record struct {
	path string
	stamp
	device    uint64
	allocated int64             // bytes
	link      string            // the target of a symbolic link
	xattrs    map[string]string // as PAX records
	uid, gid  uint32
	rdev      uint32 // the number of a device file
	links     uint32
	mode      uint16 // with the type of the file
	// settled indicates that the file cannot change after the scan and retain its stamp.
	settled bool
}

func newRecord(e *entry) (*record, error) {
	h, err := e.header()
	if err != nil {
		return nil, err
	}
	return &record{
		path:      e.path,
		stamp:     e.stamp(),
		device:    e.inode().device,
		allocated: int64(min(e.stat.Size, e.stat.Blocks*512)),
		link:      h.Linkname,
		xattrs:    h.PAXRecords,
		uid:       e.stat.Uid,
		gid:       e.stat.Gid,
		rdev:      uint32(unix.Mkdev(e.stat.Rdev_major, e.stat.Rdev_minor)),
		links:     e.stat.Nlink,
		mode:      e.stat.Mode,
	}, nil
}

func (r *record) inode() inode { return inode{r.device, r.number} }

func (r *record) hasContent() bool { return r.mode&unix.S_IFMT == unix.S_IFREG && r.size > 0 }

func (r *record) isDir() bool { return r.mode&unix.S_IFMT == unix.S_IFDIR }

// An Inventory lists the files of a tree, each directory before its content. Unlike the rest of the
// package, it takes memory for each file.
type Inventory struct {
	// Started is when the scan began.
	Started time.Time

	records []*record
	digest  string // the result of Digest, once it is known
}

// Scan lists a tree that may be in use. It marks a file as settled if any later change is certain
// to give the file another stamp. A settled file that is read after Scan has returned, and that
// still has its stamp afterwards, therefore has the content that was read.
//
// earlier is an inventory of the same tree, or nil. Its settled files are not examined again unless they have changed.
func Scan(ctx context.Context, tree Tree, earlier *Inventory) (*Inventory, error) {
	top, err := openTop(tree.Dir)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	isReliable, err := StampsEveryWrite(tree.Dir)
	if err != nil {
		return nil, err
	}

	settled := earlier.settledByPath()
	// The clock is read before the files, so that a slow scan settles nothing that was stamped meanwhile.
	started := time.Now()
	inventory := &Inventory{Started: started}
	visit := func(e *entry) error {
		r, err := currentRecord(e, settled[e.path])
		if err != nil {
			return err
		}
		inventory.records = append(inventory.records, r)
		if r.settled {
			return nil
		}

		now := time.Now()
		isDuringScan := r.changed.time().After(started) && r.changed.time().Before(now)
		isSettledThroughout := !isDuringScan && r.isSettled(started) && r.isSettled(now)
		r.settled = isReliable && isSettledThroughout
		mayBeInWrite := r.hasContent() && now.Sub(r.changed.time()) < longestWrite
		if r.settled && mayBeInWrite {
			r.settled = e.awaitWrite() == nil
		}
		return nil
	}
	if err := (walker{visit: visit, inUse: true}).walk(ctx, tree); err != nil {
		return nil, err
	}

	// A write through mmap stamps a file only if the page was clean, so all pages are written back.
	if err := syncFilesystem(top); err != nil {
		return nil, err
	}
	return inventory, nil
}

// settledByPath returns the records of the settled files. i may be nil.
func (i *Inventory) settledByPath() map[string]*record {
	if i == nil {
		return nil
	}
	settled := make(map[string]*record, len(i.records))
	for _, r := range i.records {
		if r.settled {
			settled[r.path] = r
		}
	}
	return settled
}

// awaitWrite waits for a write call that is in progress, which has stamped the file when it began.
// Such a call locks the inode. A search for data waits for that lock on ext4 and btrfs, and a read
// waits for it on XFS. ZFS needs no wait, because it stamps the file after each part of a write.
func (e *entry) awaitWrite() error {
	file, err := e.openContent()
	if err != nil {
		return err
	}
	defer file.Close()
	_, _ = file.Seek(0, unix.SEEK_DATA) // it fails for a file that is one hole
	_, err = file.ReadAt(make([]byte, 1), 0)
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// Digest is equal for two inventories only if no file has changed between them. It is "" if that
// cannot be known, because a file is not settled.
func (i *Inventory) Digest() string {
	if i.digest != "" {
		return i.digest
	}
	hash := sha256.New()
	for _, r := range i.records {
		if !r.settled {
			return ""
		}
		// Digests are stored, so the format is fixed.
		fmt.Fprintf(hash, "%d %s {%d %d {%d %d} {%d %d}}\n",
			len(r.path), r.path, r.number, r.size, r.modified.Sec, r.modified.Nsec, r.changed.Sec, r.changed.Nsec)
	}
	i.digest = hex.EncodeToString(hash.Sum(nil))
	return i.digest
}

// Equal reports whether two inventories have the same files with the same stamps. Unlike equal digests, that does
// not rule out a change of a file that is not settled.
func (i *Inventory) Equal(other *Inventory) bool {
	return slices.EqualFunc(i.records, other.records, func(a, b *record) bool { return a.path == b.path && a.stamp == b.stamp })
}

// Usage returns what a copy of the files occupies.
func (i *Inventory) Usage() (usage Usage) {
	counted := map[inode]bool{}
	for _, r := range i.records {
		var bytes int64
		if r.hasContent() && !counted[r.inode()] {
			bytes = r.allocated
		}
		if r.hasContent() && r.links > 1 {
			counted[r.inode()] = true
		}
		usage.Add(bytes, r.isDir())
	}
	return usage
}

// HasFiles reports whether the tree has anything but directories.
func (i *Inventory) HasFiles() bool {
	return slices.ContainsFunc(i.records, func(r *record) bool { return !r.isDir() })
}

// HasContent reports whether the tree has a regular file that is not empty.
func (i *Inventory) HasContent() bool { return slices.ContainsFunc(i.records, (*record).hasContent) }

// hasChanged estimates whether a file has content that it did not have, settled, at an earlier scan that began
// at since. It overlooks the files of a directory that was renamed, which have retained their stamps.
func (i *Inventory) hasChanged(r *record, since time.Time) bool {
	if !r.hasContent() {
		return false
	}
	if since.IsZero() || !r.settled || !r.isSettled(since) {
		return true
	}
	// A time in the future is from before the clock was set back.
	return r.changed.time().After(since) && r.changed.time().Before(i.Started)
}

// Changes sums up the files that have changed since an earlier scan.
type Changes struct {
	All Usage
	// Settled omits the files that are being written; see [Scan].
	Settled Usage
}

// Changes estimates what has changed since the scan that began at since. For the zero time, that is all.
func (i *Inventory) Changes(since time.Time) (c Changes) {
	for _, r := range i.records {
		if !i.hasChanged(r, since) {
			continue
		}
		c.All.Add(r.allocated, false)
		if r.settled {
			c.Settled.Add(r.allocated, false)
		}
	}
	return c
}
