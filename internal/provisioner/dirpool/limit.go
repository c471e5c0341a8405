package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/projectquota"
	"github.com/holdfast-dev/holdfast/internal/linux/qgroup"
)

// A Quota selects whether new volumes get an enforced size limit.
type Quota string

// The quota modes. The zero value means QuotaAuto.
const (
	// QuotaAuto enforces the size if the pool's filesystem has quotas.
	QuotaAuto Quota = "Auto"
	// QuotaRequired creates no volume unless the pool's filesystem has quotas.
	QuotaRequired Quota = "Required"
	// QuotaNever enforces no size.
	QuotaNever Quota = "Never"
	// QuotaImage enforces the size by an image file, which works on any filesystem.
	QuotaImage Quota = "Image"
)

// A Limit is the mechanism that enforces a volume's size. The zero value means none.
type Limit string

// The limits.
const (
	ProjectQuota Limit = "project quota"
	QuotaGroup   Limit = "btrfs qgroup"
	ImageFile    Limit = "image file"
)

// ErrNoQuota is returned by Create when a quota is required but unavailable.
var ErrNoQuota = errors.New(`the filesystem enforces no quota (mount ext4 or xfs with prjquota, run "btrfs quota enable", or set quota to Image)`)

// createStorage creates the data directory inside volumeDir, and records its limit in r.
func (r *Record) createStorage(volumeDir string, quota Quota) error {
	dir := filepath.Join(volumeDir, dataDir)
	if quota == QuotaNever {
		return os.Mkdir(dir, 0o700)
	}
	if quota == QuotaImage {
		r.Limit = ImageFile
		return image(volumeDir).create(r.Bytes)
	}

	err := qgroup.Create(dir, uint64(r.Bytes))
	switch {
	case err == nil:
		r.Limit = QuotaGroup
		return nil
	case !isQuotaUnavailable(err):
		return err
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	project, err := assignProject(dir, r.Bytes)
	switch {
	case err == nil:
		r.Limit = ProjectQuota
		r.Project = project
		return nil
	case !isQuotaUnavailable(err):
		return err
	case quota == QuotaRequired:
		return ErrNoQuota
	default:
		return nil
	}
}

// isQuotaUnavailable reports whether err means that a kind of quota is unsupported here, as opposed to a
// disk failure.
func isQuotaUnavailable(err error) bool {
	return errors.Is(err, qgroup.ErrNone) || errors.Is(err, projectquota.ErrNone) ||
		errors.Is(err, projectquota.ErrForeign) || errors.Is(err, unix.EPERM)
}

// assignProject assigns dir a project with an enforced limit.
func assignProject(dir string, size int64) (uint32, error) {
	used, err := projectquota.Assign(dir, projectquota.Limit{Bytes: uint64(size)})
	if err != nil {
		return 0, err
	}
	enforced, err := projectEnforced(dir, used)
	if err == nil && !enforced {
		return 0, errors.Join(projectquota.ErrNone, projectquota.Free(dir))
	}
	return used.Project, err
}

// projectEnforced reports whether writes beyond the limit fail. A filesystem may accept limits and
// only account for usage; statfs(2) reports the limit as the size only if it is enforced.
func projectEnforced(dir string, used projectquota.Usage) (bool, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return false, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return used.Limit > 0 && disk.Blocks <= used.Limit/uint64(disk.Bsize)+1, nil
}

// setLimit changes the limit of the volume in volumeDir to size bytes; 0 lifts it. A
// volume that has lost its quota, as a copy does, has no limit to change.
func (r *Record) setLimit(volumeDir string, size int64) error {
	dir := filepath.Join(volumeDir, dataDir)
	switch {
	case r.Limit == ImageFile && size > 0:
		return image(volumeDir).grow(size)
	case r.Limit == QuotaGroup:
		if err := qgroup.SetLimit(dir, uint64(size)); !errors.Is(err, qgroup.ErrNone) {
			return err
		}
	case r.Limit == ProjectQuota:
		switch used, err := projectquota.Read(dir); {
		case errors.Is(err, projectquota.ErrNone):
			// The volume has lost its quota.
		case err != nil:
			return err
		case used.Project != r.Project:
			// Root in a pod can move its directory to another project, even to that of another volume.
			return fmt.Errorf("%s was moved from project %d to %d (undo it with chattr -R -p)", dir, r.Project, used.Project)
		default:
			_, err = projectquota.Assign(dir, projectquota.Limit{Bytes: uint64(size)})
			return err
		}
	}
	return nil
}

// measure sets what the filesystem reports about the data directory: the usage, and whether the
// recorded limit is in effect.
func (v *Volume) measure(dir string) {
	switch v.Limit {
	case QuotaGroup:
		if used, err := qgroup.Read(dir); err == nil {
			v.Used = int64(used.Bytes)
			v.Counted = true
			v.Enforced = used.Limit > 0
		}
	case ProjectQuota:
		if used, err := projectquota.Read(dir); err == nil && used.Project == v.Project {
			v.Used = int64(used.Bytes)
			v.Counted = true
			v.Enforced, _ = projectEnforced(dir, used) // false after an error
		}
	case ImageFile:
		var disk unix.Statfs_t
		v.Enforced = true
		if unix.Statfs(dir, &disk) == nil {
			v.Used = int64((disk.Blocks - disk.Bfree) * uint64(disk.Bsize))
			v.Counted = true
		}
	}
}
