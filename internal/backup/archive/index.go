// Package archive is the format of a backup file. A backup is a compressed tar archive, mode 0600, whose
// first file is an index with checksums. The data of claims, if any, comes last. A scheduled backup stores
// the same archive in its repository, uncompressed and without volumes.
//
// The package also reads the tar archives that are imported into a claim. No type is safe for concurrent use.
package archive

import (
	"errors"
	"io/fs"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// The versions of the archive format. A backup has the lowest version that can represent it.
const (
	StateVersion   = 1 // compressed with gzip
	VolumesVersion = 2 // with Index.Volumes, compressed with zstd
	newestVersion  = VolumesVersion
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
	Mounts []presence.Record `json:"mounts,omitempty"`
	// Parts are set for a backup in a repository, whose archive has no volumes.
	Parts []Part `json:"parts,omitempty"`

	// The fields below serve to restore the manifest directory, of which pods may mount any part. They are absent
	// from the backups of 0.11.0 and earlier.

	// Writable has the paths that pods can write, including those of stopped applications.
	Writable []string `json:"writable,omitempty"`
	// Permissions has the files and directories whose permissions are not the usual ones.
	Permissions []Permission `json:"permissions,omitempty"`
	// EmptyDirs are the directories that had no entry at all.
	EmptyDirs []ExactName `json:"emptyDirs,omitempty"`

	// The fields below are also absent from the backups of 0.12.0.

	// Links are the symlinks in the manifest directory. Files has, under a link's name, what the node reads through it.
	Links []Link `json:"links,omitempty"`
	// Directories are the host directories that pods write, and that a pod's start would create for root. Their names
	// are absolute paths.
	Directories []Permission `json:"directories,omitempty"`
}

// A Part is the restic snapshot of a claim, a host directory or the images in a repository.
type Part struct {
	// Name, Identity and Origin are as in [catalog.Part].
	Name           string `json:"name"`
	Identity       string `json:"identity,omitempty"`
	Origin         string `json:"origin,omitempty"`
	ResticSnapshot string `json:"snapshot"` // its ID
	// Application is the application that used the volume, if that is known.
	Application string `json:"application,omitempty"`
	// Time is the instant at which the data was copied.
	Time time.Time `json:"time"`
	// IsCarriedOver indicates that the volume could not be read, so ResticSnapshot is its last good one.
	IsCarriedOver bool              `json:"carriedOver,omitempty"`
	Volume        *claimdata.Volume `json:"volume,omitempty"` // nil for the images
}

// IsHostPath reports whether the part is a host directory.
func (p Part) IsHostPath() bool { return p.Volume != nil && strings.HasPrefix(p.Name, "/") }

// Path returns the directory of a volume in its restic snapshot, the image of a raw device, or the archive of images.
func (p Part) Path() string {
	if p.Volume == nil {
		return catalog.ImagesPath
	}
	if p.Volume.Kind == claimdata.Block {
		return catalog.VolumePath(p.Name) + "/" + claimdata.ImageName
	}
	return catalog.VolumePath(p.Name)
}

// Part returns the part with a name, or nil.
func (i Index) Part(name string) *Part {
	for n, p := range i.Parts {
		if p.Name == name {
			return &i.Parts[n]
		}
	}
	return nil
}

// Follow gives the parts the IDs that their restic snapshots have now.
func (i Index) Follow(run catalog.Run) {
	for _, present := range run.Parts {
		if p := i.Part(present.Name); p != nil {
			p.ResticSnapshot = present.Snapshot
		}
	}
}

// Has reports whether the backup has the data of a claim or of a path of the host.
func (i Index) Has(name string) bool { return i.Volume(name) != nil || i.Part(name) != nil }

// AllVolumes returns the claims and the paths of the host that the backup has, in the order in which it can be read.
// A directory precedes those that are stored in its tree.
func (i Index) AllVolumes() (all []*claimdata.Volume) {
	for _, v := range i.Volumes {
		all = append(append(all, v), v.Inner...)
	}
	for _, p := range i.Parts {
		if p.IsHostPath() {
			all = append(all, p.Volume)
		}
	}
	return all
}

// HostDirectories returns the directories and single files of the host that the backup has.
func (i Index) HostDirectories() []*claimdata.Volume {
	return slices.DeleteFunc(i.AllVolumes(), func(v *claimdata.Volume) bool { return !filepath.IsAbs(v.Claim) })
}

// Enclosing returns the innermost host directory of the backup that has the files of a path, or "".
func (i Index) Enclosing(path string) (dir string) {
	for _, v := range i.HostDirectories() {
		if !fspath.Within(path, v.Claim) || len(v.Claim) < len(dir) {
			continue
		}
		omits := func(relative string) bool { return fspath.Within(path, filepath.Join(v.Claim, relative)) }
		if !slices.ContainsFunc(coverage.Uncovered(v, i.Omitted), omits) {
			dir = v.Claim
		}
	}
	return dir
}

// Volume returns the volume that a backup file has of a claim or a path of the host, or nil.
func (i Index) Volume(claim string) *claimdata.Volume {
	for _, v := range i.Volumes {
		if v.Claim == claim {
			return v
		}
		for _, inner := range v.Inner {
			if inner.Claim == claim {
				return inner
			}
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

// An ExactName is a name as in an Entry. It is stored with the escapes of a URL's path, because JSON has only UTF-8.
type ExactName string

// MarshalText implements [encoding.TextMarshaler].
func (n ExactName) MarshalText() ([]byte, error) {
	return []byte((&url.URL{Path: string(n)}).EscapedPath()), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler].
func (n *ExactName) UnmarshalText(text []byte) error {
	name, err := url.PathUnescape(string(text))
	*n = ExactName(name)
	return err
}

// UsualDirMode is the mode of a directory below the manifest directory, unless it has a [Permission].
const UsualDirMode = 0o755

// A Link is a symlink in the manifest directory.
type Link struct {
	Name   ExactName `json:"name"`
	Target ExactName `json:"target"`
}

// A Permission describes a file or a directory. [Index.Permissions] has the manifest directory itself, what is below
// it and does not belong to root or has an ACL, and the directories there with another mode than UsualDirMode.
type Permission struct {
	Name ExactName `json:"name"`
	fileperm.Permissions
}

// Missing returns the omissions to report to the operator. A disk inside a volume is not missing if the backup
// has that disk as a host directory. Nor is an excluded host directory that the backup has as a part of another.
func (i Index) Missing() []claimdata.Omission {
	return slices.DeleteFunc(slices.Clone(i.Omitted), func(o claimdata.Omission) bool {
		if coverage.IsExcludedDirectory(o) {
			return i.Enclosing(o.Claim) != ""
		}
		return (o.IsMount && i.Has(o.Path)) || coverage.IsNeedless(o, i.RootDir)
	})
}

// A Selection chooses among claims, which it names as NAMESPACE/NAME, and host directories. The zero value selects all.
type Selection struct {
	Only   []string // if not empty, no other claim is selected
	Except []string
}

// Has reports whether a claim is selected.
func (s Selection) Has(claim string) bool {
	if slices.Contains(s.Except, claim) {
		return false
	}
	return len(s.Only) == 0 || slices.Contains(s.Only, claim)
}

// needOf returns what the data of a backup's volume occupies. The result is never zero, because the top
// directory of the volume counts as a file.
func needOf(v *claimdata.Volume) claimdata.Usage {
	if v.Usage != (claimdata.Usage{}) {
		return v.Usage
	}
	return claimdata.Usage{Space: v.Bytes, Files: 1} // 0.3.0 recorded only this estimate
}

// Target returns a volume of the backup as the target of a restore.
func (i Index) Target(v *claimdata.Volume) claimdata.Target {
	return claimdata.Target{Volume: v, Need: needOf(v), Excluded: coverage.Uncovered(v, i.Omitted)}
}
