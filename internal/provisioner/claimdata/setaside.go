package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// ErrNoSpace is matched by the error for a volume whose changed files cannot be set aside.
var ErrNoSpace = errors.New("there is no space to set its changed files aside")

// An allowance is the space on one disk for what the members of a group set aside, in bytes.
type allowance struct {
	spare    int64 // what may still be copied
	promised int64 // what the members are expected to copy
}

func (*uploader) purpose() string { return "while the changed files are copied" }

// prepare creates a scratch directory on the first disk that can take the changed files of a volume.
func (u *uploader) prepare(ctx context.Context, m *member) (err error) {
	if u.cfg.InPlace || u.agent == nil || (u.errView != nil && m.Kind != Block) {
		return errInPlace
	}
	j := u.jobs[m]
	var need int64
	if m.Kind == Block {
		need, err = deviceSize(m.at.path)
		if err != nil {
			return err
		}
	} else {
		need = j.scanned.Changes(j.baseline.Scanned).All.Space
	}

	var rejected []string
	for _, dir := range u.scratchParents(m) {
		err := u.reserve(ctx, m, dir, need)
		if err == nil {
			return nil
		}
		rejected = append(rejected, err.Error())
		if err := m.discard(); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: they have %sB, and %s", ErrNoSpace, units.Size(need), strings.Join(rejected, ", "))
}

// reserve gives a member a scratch directory in dir, with space for need bytes.
func (u *uploader) reserve(ctx context.Context, m *member, dir string, need int64) error {
	d, err := diskOf(dir)
	if err != nil {
		return err
	}
	space := u.allowances[d.id]
	if space == nil {
		space = &allowance{}
		space.spare, err = u.SpareSpace(dir)
		if err != nil {
			return err
		}
		u.allowances[d.id] = space
	}

	m.scratch, err = u.newScratch(ctx, dirpool.Pool(dir))
	if err != nil {
		return err
	}
	if m.Kind != Block && m.scratch.canClone(m.at.path) {
		need = 0
	}
	if left := space.spare - space.promised; need > left {
		return fmt.Errorf("%s can spare %sB", dir, units.Size(left))
	}
	space.promised += need
	u.jobs[m].space = space
	return nil
}

// scratchParents returns the directories that may receive the changed files of a volume. The pools on the
// volume's own disk come first, because reflinks may work there.
func (u *uploader) scratchParents(m *member) []string {
	own, _ := diskOf(u.diskDir(m.Volume, m.at)) // It only affects the order.
	var near, far []string
	for _, pool := range u.poolsNear(m.at.path) {
		d, err := diskOf(string(pool))
		// For a pool that does not exist, diskOf describes an ancestor.
		if err != nil || d.dir != string(pool) || u.checkPool(pool) != nil {
			continue
		}
		if d.id == own.id {
			near = append(near, d.dir)
		} else {
			far = append(far, d.dir)
		}
	}
	return slices.Concat(near, []string{u.cfg.WorkDir}, far)
}

// SpareSpace returns the bytes that temporary files may take in dir, so that the node neither evicts
// pods nor erases deleted volumes.
func (g *Gate) SpareSpace(dir string) (int64, error) {
	d, err := diskOf(dir)
	if err != nil {
		return 0, err
	}
	margin := d.size / 100
	if g.poolsHaveTrash(d) {
		return max(d.available-g.trashReserve(d)-margin, 0), nil
	}
	threshold := d.size / 10
	if g.cfg.EvictionThreshold != nil {
		threshold = g.cfg.EvictionThreshold(d.size)
	}
	// A disk that is nearly full still gets a backup of small changes.
	const smallChanges = 32 << 20
	spare := d.available - threshold - margin
	minimum := min(d.available/4, smallChanges)
	return max(spare, minimum), nil
}

// setAside copies what has changed of a frozen volume into a single file, so a run needs few inodes.
func (u *uploader) setAside(ctx context.Context, m *member) (err error) {
	j := u.jobs[m]
	j.spool, err = os.OpenFile(m.scratch.data(), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if m.Kind == Block {
		err = u.copyDevice(ctx, m, j)
	} else {
		err = u.capture(ctx, m, j)
	}
	if errors.Is(err, treetar.ErrOverBudget) || errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("%w: %s can spare %sB", ErrNoSpace, filepath.Dir(m.scratch.lock.Name()), units.Size(j.space.spare))
	}
	return err
}

// capture records the files of a volume that does not change meanwhile.
func (u *uploader) capture(ctx context.Context, m *member, j *job) error {
	return u.withTree(ctx, m, func(tree treetar.Tree) (err error) {
		j.capture, err = treetar.NewCapture(ctx, tree, treetar.CaptureConfig{
			Scanned:  j.scanned,
			Spool:    j.spool,
			Since:    j.baseline.Scanned,
			Budget:   j.space.spare,
			Progress: func() { u.activity.Add(1) },
		})
		if err != nil {
			return err
		}
		j.space.spare -= j.capture.Copied
		return m.describe(&j.capture.Inventory, tree.Dir)
	})
}

// copyDevice copies all of a raw device, which has no timestamps that would show its changes.
func (u *uploader) copyDevice(ctx context.Context, m *member, j *job) error {
	device, size, err := openDevice(m.at.path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer device.Close()
	if size > j.space.spare {
		return treetar.ErrOverBudget
	}
	j.space.spare -= size

	u.progress.Begin(m.Claim, size)
	err = u.eachChunk(ctx, io.NewSectionReader(device, 0, size), size, func(chunk []byte, offset int64) error {
		if isZero(chunk) {
			return nil
		}
		_, err := j.spool.WriteAt(chunk, offset)
		return err
	})
	if err != nil {
		return err
	}
	m.copy = j.spool.Name()
	return j.spool.Truncate(size)
}

func deviceSize(path string) (int64, error) {
	device, size, err := openDevice(path, os.O_RDONLY)
	if err != nil {
		return 0, err
	}
	return size, device.Close()
}
