// Package backup creates and restores backups of a node. A backup is a compressed tar archive, mode
// 0600, whose first file is an index with checksums. The data of claims, if any, comes last.
//
// A restore checks everything before it changes anything. The restore of a node's state is atomic
// across crashes and power loss: files are staged beside the existing ones, and either all or none
// replace them. Volumes are restored before that. The functions that commands call lock the instance
// where they need to; callers of the lower-level functions must hold that lock.
//
// A backup never replaces a file that may have the last copy of a claim's data, and an emptied store
// rotates no snapshot away. A lost host is restored with every transaction that preceded its last backup.
// A restored store is edited before it starts, so that no controller sees a reclaim policy that the
// operator has since changed.
//
// The package never touches the data of a claim itself: that is the job of provisioner/claimdata.
// A Snapshotter is the only part of it that runs in the agent.
//
// A scheduled backup stores the same state in a restic repository, and each volume as a snapshot of its
// own: see upload.go, commit.go, maintain.go and download.go. The directories are:
//
//	catalog    the layout of a repository, and which backup is restored or removed
//	coverage   what a backup covers, and so what a restore replaces
//	readers    restarts the pods that read replaced data
//	offsite    the agent's schedule, and the problems of scheduled backups
//	restic     runs restic
//	storefile  reads and edits a copy of the store
//	freeze     freezes the pods of a claim, through the agent
package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// The versions of the archive format. A backup has the lowest version that can represent it, so that 0.1.0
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
	Version int       `json:"version"`
	Created time.Time `json:"created"`
	// Holdfast is the version of Holdfast that created the backup.
	Holdfast    string  `json:"holdfast"`
	StoreFormat int     `json:"storeFormat"`
	Node        string  `json:"node"`
	ID          string  `json:"id"`
	RootDir     string  `json:"rootDir"`
	ManifestDir string  `json:"manifestDir"`
	Files       []Entry `json:"files"` // in the archive's order

	// The fields below are absent from the backups of 0.1.0 and 0.2.0.

	// Sequence numbers a node's snapshots, so that their order does not depend on its clock.
	Sequence int `json:"sequence,omitempty"`
	// StoreUID, Objects and EncryptionKeys describe the store; see [storefile.Contents].
	StoreUID       types.UID `json:"storeUID,omitempty"`
	Objects        int       `json:"objects,omitempty"`
	EncryptionKeys []string  `json:"encryptionKeys,omitempty"`
	// Digest is the same for all backups of the same objects and files.
	Digest string `json:"digest,omitempty"`

	Volumes []*claimdata.Volume `json:"volumes,omitempty"` // in the archive's order

	// The fields below are also absent from the backups of 0.3.0.

	// StoreRestored is the time of the store's last restore; see [storefile.Contents].
	StoreRestored string `json:"storeRestored,omitempty"`

	// Omitted names what the backup lacks, and why.
	Omitted []claimdata.Omission `json:"omitted,omitempty"`
	// Mounts are the node's records of the mounts that its volumes are on.
	Mounts []claimdata.Mount `json:"mounts,omitempty"`
	// Parts are set for a backup in a repository, whose archive has no volumes.
	Parts []Part `json:"parts,omitempty"`
}

// A Part is the snapshot of a claim, a host directory or the images in a repository.
type Part struct {
	// Name, Identity and Origin are as in [catalog.Part].
	Name     string `json:"name"`
	Identity string `json:"identity,omitempty"`
	Origin   string `json:"origin,omitempty"`
	Snapshot string `json:"snapshot"` // the ID of a restic snapshot
	// Application is the application that used the volume, if that is known.
	Application string `json:"application,omitempty"`
	// Time is the instant at which the data was copied.
	Time time.Time `json:"time"`
	// IsCarriedOver indicates that the volume could not be read, so Snapshot is its last good snapshot.
	IsCarriedOver bool              `json:"carriedOver,omitempty"`
	Volume        *claimdata.Volume `json:"volume,omitempty"` // nil for the images
}

func (p Part) isHostPath() bool { return p.Volume != nil && strings.HasPrefix(p.Name, "/") }

// path returns the directory of a volume in its snapshot, the image of a raw device, or the archive of images.
func (p Part) path() string {
	if p.Volume == nil {
		return catalog.ImagesPath
	}
	if p.Volume.Kind == claimdata.Block {
		return catalog.VolumePath(p.Name) + "/" + claimdata.ImageName
	}
	return catalog.VolumePath(p.Name)
}

// part returns the part with a name, or nil.
func (i Index) part(name string) *Part {
	for n, p := range i.Parts {
		if p.Name == name {
			return &i.Parts[n]
		}
	}
	return nil
}

// follow gives the parts the IDs that their snapshots have now.
func (i Index) follow(run catalog.Run) {
	for _, present := range run.Parts {
		if p := i.part(present.Name); p != nil {
			p.Snapshot = present.Snapshot
		}
	}
}

// Has reports whether the backup has the data of a claim or a host directory.
func (i Index) Has(name string) bool { return i.volume(name) != nil || i.part(name) != nil }

// Enclosing returns the innermost host directory of the backup that has the files of a path, or "".
func (i Index) Enclosing(path string) (dir string) {
	for _, p := range i.Parts {
		if !p.isHostPath() || !isWithin(path, p.Name) || len(p.Name) < len(dir) {
			continue
		}
		omits := func(relative string) bool { return isWithin(path, filepath.Join(p.Name, relative)) }
		if !slices.ContainsFunc(coverage.Uncovered(p.Volume, i.Omitted), omits) {
			dir = p.Name
		}
	}
	return dir
}

// TimeOf returns the instant at which the data of a claim was copied.
func (i Index) TimeOf(claim string) time.Time {
	if p := i.part(claim); p != nil {
		return p.Time
	}
	return i.Created
}

// volume returns the volume of a claim, or nil.
func (i Index) volume(claim string) *claimdata.Volume {
	for _, v := range i.Volumes {
		if v.Claim == claim {
			return v
		}
	}
	return nil
}

// An Entry is one file of a backup.
type Entry struct {
	Name   string      `json:"name"` // slash-separated, relative to the root directory
	Mode   fs.FileMode `json:"mode"`
	Size   int64       `json:"size"`
	SHA256 string      `json:"sha256"` // hexadecimal
}

// writeArchive writes a backup without volumes. content yields the index's files, one after the other.
func writeArchive(w io.Writer, index Index, content io.Reader) error {
	index.Version = stateVersion
	zip := gzip.NewWriter(w)
	archive := tar.NewWriter(zip)
	if err := writeState(archive, index, content); err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return zip.Close()
}

// writeState writes the index, and then its files, whose content it reads one after the other.
func writeState(archive *tar.Writer, index Index, content io.Reader) error {
	head, err := json.MarshalIndent(index, "", "  ")
	if err != nil {
		return err
	}
	indexEntry := Entry{Name: indexName, Mode: 0o600, Size: int64(len(head))}
	if err := writeFile(archive, indexEntry, bytes.NewReader(head), index.Created); err != nil {
		return err
	}

	for _, e := range index.Files {
		if err := writeFile(archive, e, content, index.Created); err != nil {
			return fmt.Errorf("%s: %w", e.Name, err)
		}
	}
	return nil
}

func writeFile(archive *tar.Writer, e Entry, content io.Reader, created time.Time) error {
	err := archive.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg,
		Name:     e.Name,
		Mode:     int64(e.Mode),
		Size:     e.Size,
		ModTime:  created,
	})
	if err != nil {
		return err
	}
	_, err = io.CopyN(archive, content, e.Size)
	return err
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	return errors.Join(err, d.Close())
}
