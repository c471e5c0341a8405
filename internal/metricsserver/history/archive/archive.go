// Package archive stores usage history in a directory, as frames: the usage of all objects in one
// interval.
//
// Frames are appended to one file for each day, so nothing is rewritten, and old history is deleted
// by the file. Each frame has a checksum, and a reader skips to the next intact frame, so damage loses
// only the frames that it touches. A database would write several pages for each change, and cache
// them in the process's resident memory.
//
// The package starts no goroutines. Append must not be called concurrently with itself.
package archive

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

const (
	// maxDays is enough for a whole week beside the current day.
	maxDays = 8
	// maxBytes bounds the total size of the daily files. Together with the other history files, they stay
	// under 20 MiB.
	maxBytes = 18 << 20

	dayPattern = "usage-????-??-??"
	// recentFile contains the frames of the last SaveRecent.
	recentFile = "usage-recent"
)

// A Key names an object.
type Key struct{ Kind, Namespace, Name string }

// A Bucket is one quantity in one interval.
type Bucket struct {
	// Seconds is how much of the interval was measured. It is 0 if the bucket is empty.
	Seconds    uint16
	Mean, Peak float32
}

// The indexes of the quantities in Buckets.
const (
	CPU = iota
	Memory
	Used
	Read
	Written
	Throttled
	Quantities // the number of quantities
)

// Buckets are all quantities of one object in one interval.
type Buckets [Quantities]Bucket

// An Entry is the usage of one object.
type Entry struct {
	Key     Key
	Buckets Buckets
}

// A Frame is the usage in the interval that begins at Start, in Unix seconds.
type Frame struct {
	Start   int64
	Entries []Entry
}

// A Dir is the archive in one directory, which is created at the first write.
type Dir struct {
	path string

	// Owned by Append.
	day     string // the file of the last frame
	encoder encoder
}

// New returns the archive at path.
func New(path string) *Dir { return &Dir{path: path} }

func (d *Dir) fileOf(unix int64) string {
	return filepath.Join(d.path, "usage-"+time.Unix(unix, 0).UTC().Format(time.DateOnly))
}

// days returns the days' files, oldest first.
func (d *Dir) days() ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var days []string
	for _, e := range entries {
		if match, _ := filepath.Match(dayPattern, e.Name()); match { // the pattern is valid
			days = append(days, filepath.Join(d.path, e.Name()))
		}
	}
	return days, err
}

// Append adds a frame, and deletes the oldest days to stay within the bounds. It does not wait for
// the disk: a power cut may lose the last frame.
func (d *Dir) Append(f Frame) error {
	day := d.fileOf(f.Start)
	_, errStat := os.Stat(day)
	if day != d.day || errStat != nil { // A new file must name each object again.
		d.day = day
		d.encoder = encoder{}
	}
	data := d.encoder.append(nil, f)
	err := d.prune(int64(len(data)))
	if err == nil {
		err = d.write(data)
	}
	if err != nil {
		d.day = "" // the names in this frame must be written again
		return fmt.Errorf("append to the usage history: %w", err)
	}
	return nil
}

func (d *Dir) write(data []byte) error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(d.day, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

// prune deletes the oldest days, so that the archive stays within maxDays and maxBytes after the current
// day has grown by growth bytes. It never deletes the current day. It counts files and does not compare
// dates, so that a wrong clock does not delete everything.
func (d *Dir) prune(growth int64) error {
	days, err := d.days()
	if err != nil {
		return err
	}
	size := func(path string) int64 {
		if info, err := os.Stat(path); err == nil {
			return info.Size()
		}
		return 0
	}
	total := size(d.day) + growth
	retained := 1
	if total > maxBytes {
		return fmt.Errorf("%s has reached the limit of %d MiB", d.day, maxBytes>>20)
	}

	for _, day := range slices.Backward(days) {
		if day == d.day {
			continue
		}
		total += size(day)
		retained++
		if total > maxBytes || retained > maxDays {
			if err := os.Remove(day); err != nil {
				return err
			}
		}
	}
	return nil
}

// Scan visits the intact frames that begin at or after from, in the order in which they were appended
// to each day. visit must not retain Entries. The error names the files that could not be read.
func (d *Dir) Scan(from int64, visit func(Frame)) error {
	days, err := d.days()
	// One decoder reads all days, so that it still knows the names if a day's first frame is damaged.
	var frames decoder
	for _, day := range days {
		if day < d.fileOf(from) {
			continue
		}
		data, _, errRead := regularfile.ReadAll(day, maxBytes)
		err = errors.Join(err, errRead)
		frames.decode(data, func(f Frame) {
			if f.Start >= from {
				visit(f)
			}
		})
	}
	return err
}

// SaveRecent replaces the frames that are set aside for the next process.
func (d *Dir) SaveRecent(frames []Frame) error {
	var e encoder
	var data []byte
	for _, f := range frames {
		data = e.append(data, f)
	}
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(d.path, recentFile), data, 0o600)
}

// ScanRecent is like Scan for the frames of the last SaveRecent.
func (d *Dir) ScanRecent(visit func(Frame)) error {
	data, _, err := regularfile.ReadAll(filepath.Join(d.path, recentFile), maxBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	new(decoder).decode(data, visit)
	return err
}
