package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/projectquota"
	"github.com/holdfast-dev/holdfast/internal/linux/qgroup"
)

// A Quota selects whether new volumes get an enforced size limit.
type Quota string

// The quota modes. The zero value means QuotaAuto.
const (
	QuotaAuto     Quota = "Auto"     // if the filesystem supports it
	QuotaRequired Quota = "Required" // fail if the filesystem does not
	QuotaNever    Quota = "Never"
)

// A Limit is the mechanism that enforces a volume's size. The zero value means none.
type Limit string

// The limits.
const (
	ProjectQuota Limit = "project quota"
	QuotaGroup   Limit = "btrfs qgroup"
)

// ErrNoQuota is returned by Create when a quota is required but unavailable.
var ErrNoQuota = errors.New(`the filesystem enforces no quota (mount ext4 or xfs with prjquota, or run "btrfs quota enable")`)

// createDirectory creates the data directory of a volume, and records its limit in r.
func (r *Record) createDirectory(dir string, quota Quota) error {
	if quota == QuotaNever {
		return os.Mkdir(dir, 0o700)
	}
	switch err := qgroup.Create(dir, uint64(r.Bytes)); {
	case err == nil:
		r.Limit = QuotaGroup
		return nil
	case !unavailable(err):
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	switch project, err := assignProject(dir, r.Bytes); {
	case err == nil:
		r.Limit, r.Project = ProjectQuota, project
		return nil
	case !unavailable(err):
		return err
	case quota == QuotaRequired:
		return ErrNoQuota
	default:
		return nil
	}
}

// unavailable reports whether err means that a kind of quota is unsupported here, as opposed to a
// disk failure.
func unavailable(err error) bool {
	return errors.Is(err, qgroup.ErrNone) || errors.Is(err, projectquota.ErrNone) ||
		errors.Is(err, projectquota.ErrForeign) || errors.Is(err, unix.EPERM)
}

// assignProject assigns dir a project with an enforced limit. A filesystem may accept limits and
// only account for usage; statfs(2) reports the limit as the size only if it is enforced.
func assignProject(dir string, size int64) (uint32, error) {
	used, err := projectquota.Assign(dir, projectquota.Limit{Bytes: uint64(size)})
	if err != nil {
		return 0, err
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	if disk.Blocks > used.Limit/uint64(disk.Bsize)+1 {
		return 0, errors.Join(projectquota.ErrNone, projectquota.Free(dir))
	}
	return used.Project, nil
}

// setLimit changes the limit of the volume's directory to size bytes; 0 lifts it.
func (r *Record) setLimit(dir string, size int64) error {
	switch r.Limit {
	case QuotaGroup:
		return qgroup.SetLimit(dir, uint64(size))
	case ProjectQuota:
		// Root in a pod can move its directory to another project, including a neighbour's.
		used, err := projectquota.Read(dir)
		if err != nil {
			return err
		}
		if used.Project != r.Project {
			return fmt.Errorf("%s was moved from project %d to %d (undo it with chattr -R -p)", dir, r.Project, used.Project)
		}
		_, err = projectquota.Assign(dir, projectquota.Limit{Bytes: uint64(size)})
		return err
	default:
		return nil
	}
}

// used returns the usage of the volume's directory in bytes, if the filesystem accounts for it.
func (r *Record) used(dir string) (bytes int64, counted bool) {
	switch r.Limit {
	case QuotaGroup:
		used, err := qgroup.Read(dir)
		return int64(used.Bytes), err == nil
	case ProjectQuota:
		used, err := projectquota.Read(dir)
		return int64(used.Bytes), err == nil && used.Project == r.Project
	default:
		return 0, false
	}
}
