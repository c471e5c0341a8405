// Package backup creates and restores backups of a node. A backup is a compressed tar archive, mode
// 0600, whose first file is an index with checksums. The data of claims, if any, comes last.
//
// The restore of a node's state is atomic across crashes and power loss: files are staged beside the
// existing ones, and either all or none replace them. Volumes are restored before that, one by one.
// The functions that commands call lock the instance where they need to; callers of the lower-level
// functions must hold that lock.
//
// A Snapshotter is the only part that runs in the agent. The directories are:
//
//	storefile  reads a copy of the store
//	claimdata  reads and replaces the data of claims
//	hold       freezes the pods of a claim, through the agent
package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
)

// The versions of the archive format. A backup has the lowest one that can hold it, so that 0.1.0
// and 0.2.0 can restore it.
const (
	stateVersion   = 1 // compressed with gzip
	volumesVersion = 2 // with Index.Volumes, compressed with zstd
	newestVersion  = volumesVersion
)

// indexName is the first file of an archive, and indexLimit its maximum size.
const (
	indexName  = "holdfast-backup.json"
	indexLimit = 64 << 20
)

// Errors for unusable backups.
var (
	// ErrDamaged is returned when a file is not a backup, or is corrupt or truncated.
	ErrDamaged = errors.New("the backup is damaged")
	// ErrNewer is returned when a newer Holdfast created the backup.
	ErrNewer = errors.New("the backup was created by a newer Holdfast")
)

// An Index describes the content of a backup.
type Index struct {
	Version     int       `json:"version"`
	Created     time.Time `json:"created"`
	Holdfast    string    `json:"holdfast"` // the version that created it
	StoreFormat int       `json:"storeFormat"`
	Node        string    `json:"node"`
	ID          string    `json:"id"`
	RootDir     string    `json:"rootDir"`
	ManifestDir string    `json:"manifestDir"`
	Files       []Entry   `json:"files"` // in the archive's order

	// The fields below are absent from the backups of 0.1.0 and 0.2.0.

	Sequence       int       `json:"sequence,omitempty"` // numbers a node's snapshots, whatever its clock says
	StoreUID       types.UID `json:"storeUID,omitempty"` // this and the next two are from storefile.Contents
	Objects        int       `json:"objects,omitempty"`
	EncryptionKeys []string  `json:"encryptionKeys,omitempty"`
	Digest         string    `json:"digest,omitempty"` // equal for backups of the same objects and files

	Volumes []*claimdata.Volume `json:"volumes,omitempty"` // in the archive's order
}

// An Entry is one file of a backup.
type Entry struct {
	Name   string      `json:"name"` // slash-separated, relative to the root directory
	Mode   fs.FileMode `json:"mode"`
	Size   int64       `json:"size"`
	SHA256 string      `json:"sha256"` // hexadecimal
}

// A File is one file of the state. Its content is Data or, if that is nil, the file at Path, which
// must not change during the call.
type File struct {
	Name string
	Mode fs.FileMode
	Data []byte
	Path string
}

func (f File) open() (io.ReadCloser, error) {
	if f.Data != nil {
		return io.NopCloser(bytes.NewReader(f.Data)), nil
	}
	return os.Open(f.Path)
}

func (f File) entry() (Entry, error) {
	r, err := f.open()
	if err != nil {
		return Entry{}, err
	}
	hash := sha256.New()
	size, err := io.Copy(hash, r)
	return Entry{f.Name, f.Mode.Perm(), size, hex.EncodeToString(hash.Sum(nil))}, errors.Join(err, r.Close())
}

// writeArchive writes a backup without volumes.
func writeArchive(w io.Writer, index Index, files []File) error {
	index.Version = stateVersion
	zip := gzip.NewWriter(w)
	archive := tar.NewWriter(zip)
	if err := writeState(archive, index, files); err != nil {
		return err
	}
	return errors.Join(archive.Close(), zip.Close())
}

// writeState writes the index, which it completes with the checksums of files, and then the files.
func writeState(archive *tar.Writer, index Index, files []File) error {
	for _, f := range files {
		e, err := f.entry()
		if err != nil {
			return fmt.Errorf("read %s: %w", f.Name, err)
		}
		index.Files = append(index.Files, e)
	}
	head, err := json.MarshalIndent(index, "", "  ")
	if err != nil {
		return err
	}
	if err := writeFile(archive, File{Name: indexName, Mode: 0o600, Data: head}, int64(len(head)), index.Created); err != nil {
		return err
	}
	for i, f := range files {
		if err := writeFile(archive, f, index.Files[i].Size, index.Created); err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	return nil
}

func writeFile(archive *tar.Writer, f File, size int64, created time.Time) error {
	err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: f.Name, Mode: int64(f.Mode.Perm()), Size: size, ModTime: created})
	if err != nil {
		return err
	}
	r, err := f.open()
	if err != nil {
		return err
	}
	_, err = io.Copy(archive, r)
	return errors.Join(err, r.Close())
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
