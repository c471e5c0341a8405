package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// A volume is replaced by another that was built elsewhere in the pool. The names in .swap/NAME
// record the progress:
//
//	new        the replacement is decided; the volume is still the old one
//	new, old   the pool has no volume of that name
//	old        the volume is the new one, and the old one is on its way to the deleted volumes
const (
	swapDir  = ".swap"
	swapNew  = "new"
	swapOld  = "old"
	swapFile = "swap.json"
)

// A swapPlan is the content of swapFile.
type swapPlan struct {
	Version int `json:"version"`
	// As is the name of the old volume in the trash, and Period is how long it is retained there.
	As     string        `json:"as"`
	Period time.Duration `json:"period"`
}

// swap returns the path of elem in the directory that records the swap of the volume name.
func (p Pool) swap(name string, elem ...string) string {
	return filepath.Join(append([]string{string(p), swapDir, name}, elem...)...)
}

// Build creates a volume in the new directory dir, which must be on the filesystem of its pool. fill
// writes the data into the directory that it is given. The volume gets a new limit, which the
// returned record names.
func Build(dir string, r Record, quota Quota, fill func(dir string) error) (Record, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return r, err
	}
	r.Version = recordVersion
	r.Limit = ""
	r.Project = 0
	err := r.build(dir, quota, fill)
	return r, err
}

// Unbuild deletes what Build has created in dir, even if that failed.
func Unbuild(dir string) error {
	if err := image(dir).unmount(); err != nil {
		return err
	}
	if r, err := readRecord(dir); err == nil {
		_ = r.setLimit(dir, 0) // the limit has no effect once the data is deleted
	}
	return filetree.Remove(dir)
}

// Swap moves the volume that Build has created in the directory built into the pool, under that name
// and with the record r. If the pool already has a volume of that name, the old volume goes to the trash
// for period, under the name as. An interrupted call is completed by FinishSwaps.
func (p Pool) Swap(name, built string, r Record, as string, period time.Duration) error {
	r.Version = recordVersion
	if err := r.write(built); err != nil {
		return err
	}
	if !exists(p.volume(name)) {
		return p.rename(built, p.volume(name))
	}
	if err := p.CheckUnmounted(name); err != nil {
		return err
	}
	if err := image(p.volume(name)).unmount(); err != nil {
		return err
	}

	plan := swapPlan{Version: recordVersion, As: as, Period: period}
	return p.withSwapLock(func() error {
		if err := os.MkdirAll(p.swap(name), 0o700); err != nil {
			return err
		}
		if err := statefile.Save(p.swap(name, swapFile), plan); err != nil {
			return err
		}
		if err := p.rename(built, p.swap(name, swapNew)); err != nil {
			return err
		}
		return p.finishSwap(name)
	})
}

// SwapDeleted is Swap for a volume in the trash, which retains its own limit. It grows to the size in r.
func (p Pool) SwapDeleted(name, deleted string, r Record, as string, period time.Duration) error {
	own, err := readRecord(p.deleted(deleted))
	if err != nil {
		return err
	}
	size := r.Bytes
	r.Bytes, r.Limit, r.Project = own.Bytes, own.Limit, own.Project
	// The record still has its expiry, so that a crash leaves a valid volume in the trash.
	r.Deleted, r.Expires = own.Deleted, own.Expires
	if err := p.Swap(name, p.deleted(deleted), r, as, period); err != nil {
		return err
	}

	_ = os.Remove(filepath.Join(p.volume(name), ageFile)) // If it remains, it matches no later deletion.
	r.Deleted, r.Expires = time.Time{}, time.Time{}
	if err := p.Update(name, r); err != nil || size <= r.Bytes {
		return err
	}
	return p.Resize(name, size)
}

const replacedInfix = "-replaced-"

// IsReplaced reports whether a deleted volume has the data that a restore, an import or an undeletion has replaced.
func IsReplaced(name string) bool { return strings.Contains(VolumeName(name), replacedInfix) }

// replacedName returns an unused name among the deleted volumes for the replaced data of a volume.
func (p Pool) replacedName(name string) string {
	for stamp := time.Now().Unix(); ; stamp++ {
		if as := fmt.Sprintf("%s%s%d", VolumeName(name), replacedInfix, stamp); !exists(p.deleted(as)) {
			return as
		}
	}
}

// FinishSwaps completes the calls of Swap that a crash has interrupted.
func (p Pool) FinishSwaps() error {
	if !exists(p.swap("")) {
		return nil
	}
	return p.withSwapLock(func() error {
		names, _, err := list(p.swap(""))
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := p.finishSwap(name); err != nil {
				return fmt.Errorf("complete the replacement of volume %s: %w", VolumeName(name), err)
			}
		}
		return nil
	})
}

// withSwapLock keeps a command's swap apart from what the agent does to a volume in several steps. The agent could
// otherwise complete the same swap, or mount the old image over the new one.
func (p Pool) withSwapLock(do func() error) error {
	dir, err := os.Open(string(p))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: string(p), Err: err}
	}
	defer unix.Flock(int(dir.Fd()), unix.LOCK_UN) //nolint:errcheck // closing releases it too
	if err := do(); err != nil {
		return err
	}
	_ = os.Remove(p.swap("")) // This fails if the directory is missing or another swap is unfinished.
	return nil
}

// finishSwap performs the steps of a swap that remain, according to the names in its directory.
func (p Pool) finishSwap(name string) error {
	if exists(p.swap(name, swapNew)) {
		if exists(p.volume(name)) {
			// The provisioner may have mounted the image file again.
			if err := image(p.volume(name)).unmount(); err != nil {
				return err
			}
			if err := p.rename(p.volume(name), p.swap(name, swapOld)); err != nil {
				return err
			}
		}
		if err := p.rename(p.swap(name, swapNew), p.volume(name)); err != nil {
			return err
		}
	}

	if exists(p.swap(name, swapOld)) {
		plan, err := statefile.Load[swapPlan](p.swap(name, swapFile), recordVersion)
		if err != nil {
			return err
		}
		if err := p.retire(p.swap(name, swapOld), plan.As, plan.Period); err != nil {
			return err
		}
	}
	return filetree.Remove(p.swap(name))
}

// retire moves the volume in dir to the trash. A volume without a readable record remains there
// until an operator wipes it.
func (p Pool) retire(dir, as string, period time.Duration) error {
	if r, err := readRecord(dir); err == nil {
		r.Deleted = time.Now().UTC()
		r.Expires = r.Deleted.Add(period)
		// If the disk is too full to record the deletion, the volume is moved without an expiry time.
		err := r.write(dir)
		if err != nil && !errors.Is(err, unix.ENOSPC) {
			return err
		}
	}
	if err := os.MkdirAll(p.deleted(""), 0o700); err != nil {
		return err
	}
	return p.rename(dir, p.deleted(as))
}

// Receive moves a directory on the pool's filesystem to the trash, under the name as and with the record r.
func (p Pool) Receive(dir, as string, r Record, period time.Duration) error {
	r.Version = recordVersion
	r.Deleted = time.Now().UTC()
	r.Expires = r.Deleted.Add(period)
	if err := os.MkdirAll(p.deleted(as), 0o700); err != nil {
		return err
	}

	err := r.write(p.deleted(as))
	if err == nil {
		err = p.rename(dir, p.DeletedPath(as))
	}
	if err == nil {
		return nil
	}

	// If the data has moved, only the sync has failed, and the directory must not be removed.
	if exists(p.DeletedPath(as)) {
		return err
	}
	return errors.Join(err, filetree.Remove(p.deleted(as)))
}

// Has reports whether the pool has a volume of that name.
func (p Pool) Has(name string) bool { return exists(p.volume(name)) }

// Attached reports whether a volume has an image file that is mounted.
func (p Pool) Attached(name string) bool { return image(p.volume(name)).mounted() }

// Detach unmounts the image file of a volume, if it has one.
func (p Pool) Detach(name string) error { return image(p.volume(name)).unmount() }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
