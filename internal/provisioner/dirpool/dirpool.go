// Package dirpool stores volumes as subdirectories of one directory, a pool. Their size is
// enforced where the filesystem supports it: by a project quota on ext4 and xfs, and by a
// subvolume's quota group on btrfs.
//
//	POOL/NAME/              mode 0700, which keeps other users of the host out
//	POOL/NAME/volume.json   the Record
//	POOL/NAME/data/         the directory that pods mount
//	POOL/.trash/NAME/       a volume that is being created or deleted
//
// NAME is pvc-UID_NAMESPACE_CLAIM or just pvc-UID, where pvc-UID is the name of the
// PersistentVolume. Methods identify a volume by NAME.
//
// A volume is built in the trash and renamed into place, and renamed back before anything in it is
// deleted. After a crash a volume is therefore either complete or in the trash, and everything in
// the trash may be purged. Pods cannot reach anything above data, so the paths down to it can be
// trusted.
//
// Methods are safe for concurrent use on different volumes.
package dirpool

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
)

const (
	// Provisioner is the provisioner name in the StorageClass of directory volumes.
	Provisioner = wellknown.DirectoryProvisioner
	// Prefix starts the name of every volume. Other entries of a pool are ignored.
	Prefix = "pvc-"

	trashDir   = ".trash"
	dataDir    = "data"
	recordFile = "volume.json"

	// recordVersion is the format of recordFile; docs/reference/file-formats.md describes it.
	recordVersion = 1
)

// ErrMounted is returned by Discard for a volume that is mounted.
var ErrMounted = errors.New("the volume is still mounted")

// A Pool is the path of a directory of volumes. It is created with its first volume.
type Pool string

// A Record is the metadata stored beside a volume's data.
type Record struct {
	Version int    `json:"version"`
	Claim   string `json:"claim"` // NAMESPACE/NAME of the claim that it was created for
	Bytes   int64  `json:"bytes"` // the allocated size
	Limit   Limit  `json:"limit,omitempty"`
	Project uint32 `json:"project,omitempty"` // with ProjectQuota
	// Pending is true from Create until Confirm, while a PersistentVolume may never have existed.
	Pending bool `json:"pending,omitempty"`
	// Kept is true from Keep until Confirm: the node was uninstalled along with the volume's claim.
	Kept bool `json:"kept,omitempty"`
}

// DirName returns the name of the directory for a new volume. Neither a namespace nor a claim's name
// can contain the separator.
func DirName(volume, namespace, claim string) string {
	name := volume + "_" + namespace + "_" + claim
	return name[:min(len(name), unix.NAME_MAX)]
}

// VolumeName returns the name of the PersistentVolume for the name of a directory.
func VolumeName(dir string) string {
	name, _, _ := strings.Cut(dir, "_")
	return name
}

// Path returns the directory that pods mount for the volume name.
func (p Pool) Path(name string) string { return filepath.Join(p.volume(name), dataDir) }

// VolumeAt is the inverse of Path: it returns the name of the volume, or "" if path does not have
// that form.
func VolumeAt(path string) string {
	if name := filepath.Base(filepath.Dir(path)); filepath.Base(path) == dataDir && strings.HasPrefix(name, Prefix) {
		return VolumeName(name)
	}
	return ""
}

func (p Pool) volume(name string) string { return filepath.Join(string(p), name) }

func (p Pool) trash(name string) string { return filepath.Join(string(p), trashDir, name) }

// Create makes an empty volume of size bytes for a claim. The error matches ErrNoQuota
// if quota is QuotaRequired and the filesystem has none. With any error the name may
// be left in the trash, and cannot be used before it is purged.
func (p Pool) Create(name, claim string, size int64, quota Quota) (Record, error) {
	r := Record{Version: recordVersion, Claim: claim, Bytes: size, Pending: true}
	if err := p.create(name, &r, quota); err != nil {
		return Record{}, fmt.Errorf("create a volume in %s: %w", p, err)
	}
	return r, nil
}

func (p Pool) create(name string, r *Record, quota Quota) (err error) {
	dir := p.trash(name)
	data := filepath.Join(dir, dataDir)
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	held, err := lock(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Close()) }()
	if err := r.createDirectory(data, quota); err != nil {
		return err
	}
	// Like an emptyDir, it is writable by whichever user the pod runs as.
	if err := os.Chmod(data, 0o777); err != nil {
		return err
	}
	if err := r.write(dir); err != nil {
		return err
	}
	return p.rename(dir, p.volume(name))
}

// Confirm records that the volume has a PersistentVolume.
func (p Pool) Confirm(name string) error {
	r, err := readRecord(p.volume(name))
	if err != nil {
		return err
	}
	r.Pending, r.Kept = false, false
	return r.write(p.volume(name))
}

// Keep marks all volumes as Kept. It skips those whose record is unreadable.
func (p Pool) Keep() error {
	names, _, err := list(string(p))
	for _, name := range names {
		if r, errRecord := readRecord(p.volume(name)); errRecord == nil {
			r.Kept = true
			err = errors.Join(err, r.write(p.volume(name)))
		}
	}
	return err
}

// Transfer renames a volume and assigns it to another claim, given as NAMESPACE/NAME. Its data and
// limit are unchanged.
func (p Pool) Transfer(from, to, claim string) error {
	r, err := readRecord(p.volume(from))
	if err != nil {
		return err
	}
	r.Claim, r.Pending = claim, false
	if err := r.write(p.volume(from)); err != nil {
		return err
	}
	return p.rename(p.volume(from), p.volume(to))
}

// Resize sets the size of a volume, in bytes. The volume may be in use.
func (p Pool) Resize(name string, size int64) error {
	r, err := readRecord(p.volume(name))
	if err != nil {
		return err
	}
	if err := r.setLimit(p.Path(name), size); err != nil {
		return err
	}
	r.Bytes = size
	return r.write(p.volume(name))
}

// Discard moves a volume to the trash. The error matches ErrMounted if this process can see a mount
// of it or inside it.
func (p Pool) Discard(name string) error {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return fmt.Errorf("read the mount table: %w", err)
	}
	data := "/" + name + "/" + dataDir + "/" // unique, because the name contains a UID
	for _, m := range mounts {
		if strings.Contains(m.Root+"/", data) || strings.Contains(m.Mountpoint+"/", data) {
			return fmt.Errorf("%w at %s", ErrMounted, m.Mountpoint)
		}
	}
	if err := os.MkdirAll(p.trash(""), 0o700); err != nil {
		return err
	}
	return p.rename(p.volume(name), p.trash(name))
}

// Purge deletes a volume from the trash, without a timeout. It does not follow links or cross
// mounts. An interrupted purge is resumed by the next call.
func (p Pool) Purge(ctx context.Context, name string) (err error) {
	dir := p.trash(name)
	held, err := lock(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Close()) }()
	// On btrfs even a deletion needs free space within the limit. A failure to lift the limit is
	// not fatal: the limit has no effect once the data is deleted.
	var errLimit error
	if r, err := readRecord(dir); err == nil {
		errLimit = r.setLimit(filepath.Join(dir, dataDir), 0)
	}
	if err := cleaner.RemoveContents(ctx, held.File); err != nil {
		return fmt.Errorf("delete %s: %w", dir, errors.Join(err, errLimit))
	}
	return os.Remove(dir)
}

// Tidy purges and removes the trash, so that an uninstalled provisioner leaves only complete
// volumes.
func (p Pool) Tidy(ctx context.Context) error {
	names, exists, err := list(p.trash(""))
	if err != nil || !exists {
		return err
	}
	for _, name := range names {
		if err := p.Purge(ctx, name); err != nil {
			return err
		}
	}
	return os.Remove(p.trash(""))
}

// lock opens an entry of the trash and locks it until it is closed. Otherwise a second provisioner,
// started by mistake, could continue purging a volume that the first has just moved into place.
func lock(dir string) (filelock.Lock, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return filelock.Lock{}, err
	}
	held, err := filelock.Take(f)
	if err != nil {
		return filelock.Lock{}, fmt.Errorf("lock %s against other provisioners: %w", dir, err)
	}
	opened, errOpened := f.Stat()
	named, errNamed := os.Lstat(dir)
	if err = errors.Join(errOpened, errNamed); err == nil && !os.SameFile(opened, named) {
		err = unix.ESTALE
	}
	if err != nil {
		return filelock.Lock{}, errors.Join(fmt.Errorf("%s was moved by another provisioner: %w", dir, err), held.Close())
	}
	return held, nil
}

// rename moves a volume into or out of the pool, durably.
func (p Pool) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	f, err := os.Open(string(p))
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

func (r *Record) write(dir string) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, recordFile), append(data, '\n'), 0o600)
}

func readRecord(dir string) (Record, error) {
	path := filepath.Join(dir, recordFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return Record{}, err
	}
	r, err := parseRecord(data)
	if err != nil {
		return Record{}, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

func parseRecord(data []byte) (Record, error) {
	var r Record
	switch err := json.Unmarshal(data, &r); {
	case err != nil:
		return Record{}, err
	case r.Version != recordVersion:
		return Record{}, fmt.Errorf("format version %d is not supported, only %d (use the Holdfast version that wrote it)", r.Version, recordVersion)
	case r.Bytes <= 0:
		return Record{}, fmt.Errorf("bytes: %d is not a valid size", r.Bytes)
	default:
		return r, nil
	}
}
