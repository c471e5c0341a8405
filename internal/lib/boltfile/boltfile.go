// Package boltfile checks the structure of a bbolt database.
//
// It reads the pages itself, because bbolt's own check can kill the process: on a damaged file it
// panics in a goroutine of its own, faults in its memory map, or follows a cycle forever. bbolt has
// no checksums beyond its header, so a damaged value in an intact page goes unnoticed.
package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

var (
	// ErrDamaged is returned for a file that could be read, and is not a valid database.
	ErrDamaged = errors.New("damaged")
	// ErrInUse is returned while a process has the database open for writing.
	ErrInUse = errors.New("in use")
)

// Check returns nil if the database at path is intact. An empty file counts as intact, since bbolt
// initializes it. An error other than ErrDamaged says nothing about the content.
func Check(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("%s is %w", path, ErrInUse)
	} else if err != nil {
		return fmt.Errorf("lock %s: %w", path, err)
	}

	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	if err = check(f, uint64(info.Size())); errors.Is(err, ErrDamaged) {
		return fmt.Errorf("%s is %w", path, err)
	}
	return err
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// The file format, which is in the host's byte order.
const (
	magic      = 0xED0CDAED
	noFreelist = ^uint64(0)

	// A page header has the page's ID (8 bytes), kind (2), element count (2) and overflow page count (4).
	headerSize = 16
	// The header is followed by the elements, which locate the keys and values in the page.
	elementSize = 16
	// The value of a bucket begins with its root page (8 bytes) and its sequence number (8).
	bucketSize = 16

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10
	bucketFlag   = 0x01
)

// meta is the content of pages 0 and 1. The valid one with the later transaction applies.
type meta struct {
	Magic, Version, PageSize, Flags uint32
	Root, Sequence, Freelist        uint64
	Pages, Transaction, Checksum    uint64
}

// readMeta returns the zero value if the page at offset is not a valid meta page.
func readMeta(r io.ReaderAt, offset int64) (m meta, err error) {
	data := make([]byte, binary.Size(m))
	if _, err := r.ReadAt(data, offset+headerSize); errors.Is(err, io.EOF) {
		return meta{}, nil
	} else if err != nil {
		return meta{}, err
	}
	if _, err := binary.Decode(data, binary.NativeEndian, &m); err != nil {
		return meta{}, err
	}
	sum := fnv.New64a()
	sum.Write(data[:len(data)-8])
	if m.Magic != magic || m.Checksum != sum.Sum64() || m.PageSize < 1024 {
		return meta{}, nil
	}
	return m, nil
}

// currentMeta returns the meta page that applies. The first may be damaged, and the page size therefore
// unknown. As bbolt does, currentMeta searches for the second at each possible page size.
func currentMeta(r io.ReaderAt) (meta, error) {
	first, err := readMeta(r, 0)
	for size := int64(1024); err == nil && size <= 16<<20; size *= 2 {
		var second meta
		second, err = readMeta(r, size)
		if int64(second.PageSize) == size && second.Transaction >= first.Transaction {
			return second, nil
		}
	}
	return first, err
}

func check(r io.ReaderAt, size uint64) error {
	m, err := currentMeta(r)
	switch {
	case err != nil:
		return err
	case m == meta{}:
		return damaged("it has no valid header")
	case m.Version != 2:
		return fmt.Errorf("unsupported bbolt format %d", m.Version)
	case m.Pages > size/uint64(m.PageSize):
		return damaged("it is truncated")
	}

	w := walker{r: r, pageSize: uint64(m.PageSize), seen: make([]bool, m.Pages)}
	if m.Freelist != noFreelist {
		if page, err := w.read(m.Freelist); err != nil {
			return err
		} else if binary.NativeEndian.Uint16(page[8:]) != freelistPage {
			return damaged("page %d is not the list of free pages", m.Freelist)
		}
	}
	return w.checkTree(m.Root, nil, nil)
}

// A walker visits each reachable page once.
type walker struct {
	r        io.ReaderAt
	pageSize uint64
	seen     []bool // indexed by page ID
}

// read returns a page together with its overflow pages.
func (w *walker) read(id uint64) ([]byte, error) {
	pages := uint64(len(w.seen))
	if id < 2 || id >= pages { // pages 0 and 1 are the meta pages
		return nil, damaged("page %d does not exist", id)
	}
	header := make([]byte, headerSize)
	if _, err := w.r.ReadAt(header, int64(id*w.pageSize)); err != nil {
		return nil, err
	}

	n := 1 + uint64(binary.NativeEndian.Uint32(header[12:]))
	if binary.NativeEndian.Uint64(header) != id || id+n > pages {
		return nil, damaged("page %d was overwritten", id)
	}
	for i := id; i < id+n; i++ {
		if w.seen[i] {
			return nil, damaged("page %d is used twice", i)
		}
		w.seen[i] = true
	}
	page := make([]byte, n*w.pageSize)
	_, err := w.r.ReadAt(page, int64(id*w.pageSize))
	return page, err
}

// checkTree checks page id and the pages below it. Their keys must be in [low, high), where nil means
// unbounded.
func (w *walker) checkTree(id uint64, low, high []byte) error {
	page, err := w.read(id)
	if err != nil {
		return err
	}
	elements, ok := parsePage(page)
	if !ok {
		return damaged("page %d is malformed", id)
	}

	for i, e := range elements {
		next := high
		if i+1 < len(elements) {
			next = elements[i+1].key
		}
		isTooLow := bytes.Compare(e.key, low) < 0
		isTooHigh := next != nil && bytes.Compare(e.key, next) >= 0
		switch {
		case isTooLow || isTooHigh:
			err = damaged("the keys of page %d are out of order", id)
		case e.branch:
			err = w.checkTree(e.child, e.key, next)
		case e.child != 0:
			err = w.checkTree(e.child, nil, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// An element is an entry of a page.
type element struct {
	key    []byte
	branch bool
	child  uint64 // the next page of a branch, the root page of a bucket, or 0
}

// parsePage returns the elements of a branch or leaf page, or false if it is malformed.
func parsePage(page []byte) ([]element, bool) {
	if len(page) < headerSize {
		return nil, false
	}
	kind := binary.NativeEndian.Uint16(page[8:])
	count := int(binary.NativeEndian.Uint16(page[10:]))
	isBranch := kind == branchPage && count > 0
	if kind != leafPage && !isBranch {
		return nil, false
	}
	if headerSize+count*elementSize > len(page) {
		return nil, false
	}

	elements := make([]element, count)
	for i := range elements {
		var ok bool
		elements[i], ok = parseElement(page[headerSize+i*elementSize:], kind == branchPage)
		if !ok {
			return nil, false
		}
	}
	return elements, true
}

// parseElement parses the element at the start of data, which extends to the end of its page.
func parseElement(data []byte, branch bool) (element, bool) {
	field := func(i int) uint64 { return uint64(binary.NativeEndian.Uint32(data[4*i:])) }
	flags := field(0)
	offset := field(1)
	keySize := field(2)
	valueSize := field(3)
	if branch {
		// A branch element has no flags and no value.
		offset = field(0)
		keySize = field(1)
		valueSize = 0
	}

	if keySize == 0 || offset+keySize+valueSize > uint64(len(data)) {
		return element{}, false
	}
	e := element{key: data[offset:][:keySize], branch: branch}
	value := data[offset+keySize:][:valueSize]
	switch {
	case branch:
		e.child = binary.NativeEndian.Uint64(data[8:])
	case flags&bucketFlag == 0:
		// An ordinary value refers to no page.
	case len(value) < bucketSize:
		return element{}, false
	default:
		e.child = binary.NativeEndian.Uint64(value)
	}
	return e, true
}
