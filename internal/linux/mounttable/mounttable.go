// Package mounttable reads mount tables in the format of proc_pid_mountinfo(5). No other package
// parses them, because containers write a part of the host's table.
//
// The root field of a subPath mount is the current path of a directory that the container can name
// and move. That path has no length limit, and the kernel escapes only its spaces, tabs, newlines
// and backslashes. A parser that limits the length of a line rejects the whole table, and a parser
// that splits at other white space accepts forged fields. This package clips long fields while it
// reads, and splits only at spaces.
//
// A [Table] finds the mount of a path. The package has no state and is safe for concurrent use.
package mounttable

import (
	"fmt"
	"io"
	"os"

	"github.com/moby/sys/mountinfo"
)

// Read returns the mounts of the calling thread's namespace, in mount order. The filter may be nil.
func Read(filter mountinfo.FilterFunc) ([]*mountinfo.Info, error) {
	return ReadFile("/proc/thread-self/mountinfo", filter)
}

// ReadFile is [Read] for the table in a file, such as the table of another process.
func ReadFile(path string, filter mountinfo.FilterFunc) ([]*mountinfo.Info, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return Parse(file, filter)
}

// Parse is [Read] for the table in r. A path that is too long for a system call may be clipped. Its
// beginning is preserved, so it still shows which directories contain it.
func Parse(r io.Reader, filter mountinfo.FilterFunc) ([]*mountinfo.Info, error) {
	mounts, err := mountinfo.GetMountsFromReader(&clipper{source: r}, filter) //nolint:forbidigo // the only call, behind the clipper
	if err != nil {
		return nil, fmt.Errorf("read the mount table: %w", err)
	}
	return mounts, nil
}

// The parser accepts lines of up to 64 KiB. That leaves space for the two paths and for the three
// other fields of variable length: the filesystem's type, source and options.
const (
	maxPathBytes  = 17 << 10 // more than a path of PATH_MAX bytes, all of them escaped
	maxOtherBytes = 8 << 10
)

// The positions of the two paths in a line.
const (
	rootField       = 3
	mountPointField = 4
)

// A clipper is a reader that drops the end of each long field of a mount table.
type clipper struct {
	source io.Reader
	field  int // the position of the current field in its line
	length int // the bytes of the current field that were kept
}

func (c *clipper) Read(p []byte) (int, error) {
	for {
		n, err := c.source.Read(p)
		kept := 0
		for _, b := range p[:n] {
			if c.keep(b) {
				p[kept] = b
				kept++
			}
		}
		// The parser gives up after many empty reads, so a read that was dropped entirely is repeated.
		if kept > 0 || n == 0 || err != nil {
			return kept, err
		}
	}
}

// keep advances by one byte of the table, and reports whether that byte is passed on.
func (c *clipper) keep(b byte) bool {
	limit := maxOtherBytes
	if c.field == rootField || c.field == mountPointField {
		limit = maxPathBytes
	}
	switch {
	case b == '\n':
		c.field, c.length = 0, 0
	case b == ' ':
		c.field, c.length = c.field+1, 0
	case c.length == limit:
		return false
	default:
		c.length++
	}
	return true
}
