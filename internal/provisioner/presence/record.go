package presence

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const recordVersion = 1

// A Record says that a directory is on a mount of its own. Its JSON form is also in the index of a backup.
type Record struct {
	Version int `json:"version"`
	// Path is the directory as it is configured, so it may contain symlinks. For the other kinds, it is Point.
	Path string `json:"path"`
	// Point is the mount point of the directory's disk.
	Point string `json:"point"`
	// Filesystem is as in [Seen]. For a submount it is only the type, and for a destination it is empty.
	Filesystem string `json:"filesystem,omitempty"`
	// Volume is set only for a submount. It is the directory of the hostPath volume that has the submount.
	Volume string `json:"volume,omitempty"`
}

// A kind says what a record is for. It begins the name of the record's file.
type kind string

const (
	volume      kind = "volume"      // the directory of a volume outside the pools
	submount    kind = "submount"    // a disk below a hostPath volume
	destination kind = "destination" // a mount point above a directory of backups, which may have any disk
)

func (r Record) kind() kind {
	switch {
	case r.Volume != "":
		return submount
	case r.Filesystem == "":
		return destination
	default:
		return volume
	}
}

// Dir returns the directory of the volume that needs the disk.
func (r Record) Dir() string { return cmp.Or(r.Volume, r.Path) }

// A store is the directory of the records. Each record has its own file, because the agent and a command may write at
// the same time.
type store string

func (s store) file(k kind, key string) string {
	sum := sha256.Sum256([]byte(key))
	return filepath.Join(string(s), fmt.Sprintf("%s-%x.json", k, sum[:8]))
}

func (s store) fileOf(r Record) string {
	if r.kind() == submount {
		return s.file(submount, r.Volume+"\x00"+r.Path)
	}
	return s.file(r.kind(), r.Path)
}

// list returns the readable records of one kind. The check of its own volume reports a damaged record.
func (s store) list(k kind) (records []Record, _ error) {
	entries, err := os.ReadDir(string(s))
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), string(k)) {
			continue
		}
		if r, err := load(filepath.Join(string(s), e.Name())); err == nil {
			records = append(records, r)
		}
	}
	return records, ignoreNotExist(err)
}

// load returns the zero Record if the file does not exist.
func load(file string) (Record, error) {
	r, err := statefile.Load[Record](file, recordVersion)
	return r, ignoreNotExist(err)
}

// save writes a record only if it has changed.
func (s store) save(r Record) error {
	r.Version = recordVersion
	if present, err := load(s.fileOf(r)); err == nil && present == r {
		return nil
	}
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	return statefile.Save(s.fileOf(r), r)
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
