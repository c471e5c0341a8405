// Package dirpool stores volumes as subdirectories of one directory, a pool. Their size is enforced
// by a project quota on ext4 and xfs, by a subvolume's quota group on btrfs, or on any filesystem
// by an image file.
//
//	POOL/.pool.json         the marker, which names the pool's Node
//	POOL/NAME/              mode 0700, which locks other users of the host out
//	POOL/NAME/volume.json   the Record
//	POOL/NAME/data/         the directory that pods mount
//	POOL/.deleted/NAME/     the trash: a deleted volume that can still be undeleted
//	POOL/.trash/NAME/       the purging directory: a volume that is being created or purged
//	POOL/.swap/NAME/        a volume that is taking the place of another; see swap.go
//
// NAME is pvc-UID_NAMESPACE_CLAIM or just pvc-UID, where pvc-UID is the name of the
// PersistentVolume. Methods identify a volume by NAME.
//
// A volume is built in the purging directory and renamed into place, and is renamed back before
// anything in it is erased. After a crash a volume is therefore either complete or in the purging
// directory, where everything may be erased. Pods cannot reach anything above data, so the paths
// down to data can be trusted.
//
// Despite its name on disk, which released versions depend on, the purging directory is not the
// trash: nothing in it can be undeleted.
//
// Methods are safe for concurrent use on different volumes.
package dirpool

import (
	"context"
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
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

const (
	// Provisioner is the provisioner name in the StorageClass of directory volumes.
	Provisioner = wellknown.DirectoryProvisioner
	// Prefix starts the name of every volume. Other entries of a pool are ignored.
	Prefix = "pvc-"

	purgingDir = ".trash"   // volumes that are erased for good
	deletedDir = ".deleted" // the trash
	dataDir    = "data"
)

// ErrMounted is returned by Discard for a volume that is mounted.
var ErrMounted = errors.New("the volume is still mounted")

// A Pool is the path of a directory of volumes. It is created with its first volume.
type Pool string

// DirName returns the name of the directory for a new volume. Neither a namespace nor a claim's name
// can contain the separator.
func DirName(volume, namespace, claim string) string {
	name := volume + "_" + namespace + "_" + claim
	return name[:min(len(name), unix.NAME_MAX)]
}

// ValidName reports whether a directory in a pool can have that name.
func ValidName(name string) bool {
	return strings.HasPrefix(name, Prefix) && name == filepath.Base(name)
}

// VolumeName returns the name of the PersistentVolume for the name of a directory.
func VolumeName(dir string) string {
	name, _, _ := strings.Cut(dir, "_")
	return name
}

// Path returns the directory that pods mount for the volume name.
func (p Pool) Path(name string) string { return filepath.Join(p.volume(name), dataDir) }

// VolumeAt is the inverse of Path: it returns the name of the volume's PersistentVolume, or "" if path
// does not have that form.
func VolumeAt(path string) string {
	name := filepath.Base(filepath.Dir(path))
	if filepath.Base(path) == dataDir && strings.HasPrefix(name, Prefix) {
		return VolumeName(name)
	}
	return ""
}

// At splits the result of Path into the pool and the name. path must have that form.
func At(path string) (_ Pool, name string) {
	dir := filepath.Dir(path)
	return Pool(filepath.Dir(dir)), filepath.Base(dir)
}

func (p Pool) volume(name string) string { return filepath.Join(string(p), name) }

func (p Pool) purging(name string) string { return filepath.Join(string(p), purgingDir, name) }

// Create creates an empty volume of size bytes for a claim. The error matches ErrNoQuota if quota
// is QuotaRequired and the filesystem has no quotas. After any error the name may be left in the
// purging directory, and cannot be used before it is purged.
func (p Pool) Create(name, claim string, size int64, quota Quota) (Record, error) {
	r := Record{Version: recordVersion, Claim: claim, Bytes: size, Pending: true}
	if err := p.create(name, &r, quota, nil); err != nil {
		return Record{}, fmt.Errorf("create a volume in %s: %w", p, err)
	}
	return r, nil
}

// Import creates a volume from the record and the data of another volume, such as a backup's. fill
// writes the data into the given directory. The volume gets a new limit, and appears only once it is
// complete and durable. The error matches fs.ErrExist if the pool has a volume of that name.
func (p Pool) Import(ctx context.Context, name string, r Record, quota Quota, fill func(dir string) error) error {
	if !ValidName(name) || r.Bytes <= 0 {
		return fmt.Errorf("import a volume into %s: invalid name %q or size %d", p, name, r.Bytes)
	}
	if _, err := os.Lstat(p.volume(name)); err == nil {
		return &fs.PathError{Op: "import", Path: p.volume(name), Err: fs.ErrExist}
	}

	// An interrupted import may have left an incomplete copy.
	if err := p.Purge(ctx, name); err != nil {
		return err
	}
	r.Version = recordVersion
	r.Limit = ""
	r.Project = 0
	if err := p.create(name, &r, quota, fill); err != nil {
		err = fmt.Errorf("import volume %s into %s: %w", VolumeName(name), p, err)
		// The incomplete copy is useless, and is erased even if the import was cancelled.
		return errors.Join(err, p.Purge(context.WithoutCancel(ctx), name))
	}
	return nil
}

// create builds a volume in the purging directory and moves it into place. fill may be nil.
func (p Pool) create(name string, r *Record, quota Quota, fill func(dir string) error) (err error) {
	dir := p.purging(name)
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	locked, err := lock(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locked.Close()) }()
	if err := r.build(dir, quota, fill); err != nil {
		return err
	}
	return p.rename(dir, p.volume(name))
}

// build turns the empty directory dir into a complete and durable volume. fill may be nil.
func (r *Record) build(dir string, quota Quota, fill func(dir string) error) error {
	if err := r.createStorage(dir, quota); err != nil {
		return err
	}
	data, err := filepath.EvalSymlinks(filepath.Join(dir, dataDir))
	if err != nil {
		return err
	}

	// Like an emptyDir, the directory is writable by whichever user the pod runs as.
	if err := os.Chmod(data, 0o777); err != nil {
		return err
	}
	if fill != nil {
		if err := fill(data); err != nil {
			return err
		}
	}
	if err := image(dir).unmount(); err != nil {
		return err
	}

	if fill != nil {
		if err := syncFilesystem(dir); err != nil {
			return err
		}
	}
	return r.write(dir)
}

func syncFilesystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return &fs.PathError{Op: "sync", Path: dir, Err: err}
	}
	return nil
}

// Record returns the record of a volume.
func (p Pool) Record(name string) (Record, error) { return readRecord(p.volume(name)) }

// Update replaces the record of a volume.
func (p Pool) Update(name string, r Record) error { return r.write(p.volume(name)) }

// MarkKept sets [Record.Kept] in every volume. It skips volumes whose claim was deleted, and
// volumes whose record is unreadable.
func (p Pool) MarkKept() error {
	names, _, err := list(string(p))
	for _, name := range names {
		r, errRecord := p.Record(name)
		if errRecord != nil || r.Released {
			continue
		}
		r.Kept = true
		err = errors.Join(err, p.Update(name, r))
	}
	return err
}

// DiscardEphemeral moves the generic ephemeral volumes to the purging directory. It skips volumes
// that their reclaim policy has retained, and volumes that were exported.
func (p Pool) DiscardEphemeral() error {
	names, _, err := list(string(p))
	for _, name := range names {
		r, errRecord := p.Record(name)
		if errRecord != nil || !r.Ephemeral {
			continue
		}
		if !r.Released && !r.Exported {
			err = errors.Join(err, p.Discard(name))
		}
	}
	return err
}

// Transfer renames a volume and replaces its record. Its data and limit are unchanged.
func (p Pool) Transfer(from, to string, r Record) error {
	if err := p.Update(from, r); err != nil {
		return err
	}
	return p.rename(p.volume(from), p.volume(to))
}

// Resize sets the size of a volume, in bytes. The volume may be in use.
func (p Pool) Resize(name string, size int64) error {
	return p.withSwapLock(func() error {
		r, err := readRecord(p.volume(name))
		if err != nil {
			return err
		}
		if err := r.setLimit(p.volume(name), size); err != nil {
			return err
		}
		r.Bytes = size
		return r.write(p.volume(name))
	})
}

// Discard moves a volume to the purging directory, from which it cannot be undeleted. The error
// matches ErrMounted if this process can see a mount of the volume or inside it.
func (p Pool) Discard(name string) error { return p.remove(name, p.purging(name)) }

// remove moves a volume out of the pool, unless it is mounted.
func (p Pool) remove(name, to string) error {
	if err := p.CheckUnmounted(name); err != nil {
		return err
	}
	if err := image(p.volume(name)).unmount(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return p.rename(p.volume(name), to)
}

// Purge erases a volume in the purging directory, without a timeout. It does not follow links or
// cross mounts. An interrupted purge is resumed by the next call.
func (p Pool) Purge(ctx context.Context, name string) (err error) {
	dir := p.purging(name)
	locked, err := lock(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locked.Close()) }()

	if err := image(dir).unmount(); err != nil {
		return err
	}
	// On btrfs even a deletion needs free space within the limit. A failure to lift the limit is
	// not fatal: the limit has no effect once the data is deleted.
	var errLimit error
	if r, err := readRecord(dir); err == nil {
		errLimit = r.setLimit(dir, 0)
	}
	if err := filetree.RemoveContents(ctx, locked.File, nil); err != nil {
		return fmt.Errorf("delete %s: %w", dir, errors.Join(err, errLimit))
	}
	return os.Remove(dir)
}

// Tidy erases the trash and the purging directory, so that an uninstalled provisioner leaves only
// complete volumes.
func (p Pool) Tidy(ctx context.Context) error {
	if err := p.expireAll(); err != nil {
		return err
	}
	names, exists, err := list(p.purging(""))
	if err != nil || !exists {
		return err
	}
	for _, name := range names {
		if err := p.Purge(ctx, name); err != nil {
			return err
		}
	}
	return os.Remove(p.purging(""))
}

// lock opens an entry of the purging directory and locks it until it is closed. Otherwise a second
// provisioner, started by mistake, could continue purging a volume that the first has just moved
// into place.
func lock(dir string) (filelock.Lock, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return filelock.Lock{}, err
	}
	locked, err := filelock.Take(f)
	if err != nil {
		return filelock.Lock{}, fmt.Errorf("lock %s against other provisioners: %w", dir, err)
	}
	if err := checkStillAt(f, dir); err != nil {
		return filelock.Lock{}, errors.Join(fmt.Errorf("%s was moved by another provisioner: %w", dir, err), locked.Close())
	}
	return locked, nil
}

// checkStillAt returns an error unless path still leads to the open file f.
func checkStillAt(f *os.File, path string) error {
	opened, err := f.Stat()
	if err != nil {
		return err
	}
	named, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if !os.SameFile(opened, named) {
		return unix.ESTALE
	}
	return nil
}

// rename moves a volume into or out of the pool, durably.
func (p Pool) rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.SyncDir(string(p))
}
