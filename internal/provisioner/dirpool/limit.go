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

// A Quota says whether new volumes get a hard size.
type Quota string

// The choices. The zero value means QuotaAuto.
const (
	QuotaAuto     Quota = "Auto"     // where the filesystem offers it
	QuotaRequired Quota = "Required" // no volume is made without
	QuotaNever    Quota = "Never"
)

// A Limit is what holds a volume to its size. The zero value means that nothing does.
type Limit string

// The limits.
const (
	ProjectQuota Limit = "project quota"
	QuotaGroup   Limit = "btrfs qgroup"
)

// ErrNoQuota is returned by Create where a quota is required and not to be had.
var ErrNoQuota = errors.New(`the filesystem enforces no quota (mount ext4 or xfs with prjquota, or run "btrfs quota enable")`)

// makeDirectory makes the directory of a volume, and notes how it is limited.
func (r *Record) makeDirectory(dir string, quota Quota) error {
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

// unavailable reports whether err says that a kind of quota cannot be had here, as
// opposed to a failure of the disk.
func unavailable(err error) bool {
	return errors.Is(err, qgroup.ErrNone) || errors.Is(err, projectquota.ErrNone) ||
		errors.Is(err, projectquota.ErrForeign) || errors.Is(err, unix.EPERM)
}

// assignProject gives dir a project whose limit is enforced. A filesystem may also take
// limits and only count; statfs(2) shows a limit as the size only where it holds.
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
		// Root in a pod can give its directory another project, a neighbour's too.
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

// used returns the bytes that the volume's directory takes, if the filesystem counts them.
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
