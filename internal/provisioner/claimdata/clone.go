package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
)

// reflinkCost estimates the bytes that the reflink of a file occupies.
const reflinkCost = 1 << 10

var (
	errClaimTooSmall = errors.New("its data does not fit into this claim")
	errSourceChanges = errors.New("its files keep changing, so a copy would not be of one instant: stop its pods until this claim is bound")
	errSourceInUse   = errors.New("it is in use, and its filesystem does not show every change: stop its pods until this claim is bound")
)

// A Cloner copies a directory volume for a claim that names it as its dataSource.
//
// It freezes no pod, because a cluster's provisioner cannot, and because a claim must not be able to stall another
// workload. It proves afterwards that no file has changed during the copy, and otherwise discards the copy.
type Cloner struct {
	// Gate is nil in a cluster, where no restore leaves its own files in a volume.
	Gate *Gate
}

// Clone is [ondemand.Config.Clone]. It never changes the source, and leaves nothing behind after an error.
func (c Cloner) Clone(ctx context.Context, r ondemand.CloneRequest) (warnings []string, err error) {
	tree, before, err := c.scanSource(ctx, r, nil)
	isBusy := errors.Is(err, errSourceChanges) || errors.Is(err, errSourceInUse)
	if err != nil && !isBusy {
		return nil, err
	}
	errFit := checkCloneFits(ctx, tree, r)
	if errors.Is(errFit, errClaimTooSmall) {
		return nil, errFit // Stopping the source would not help.
	}
	if err := cmp.Or(err, errFit); err != nil {
		return nil, err
	}

	var errSource error
	err = r.Pool.Import(ctx, r.Name, r.Record, r.Quota, func(dir string) (errCopy error) {
		warnings, errCopy = treetar.Copy(ctx, tree, dir, func(int64) {})
		// A change of the source also explains most errors of the copy.
		var after *treetar.Inventory
		if _, after, errSource = c.scanSource(ctx, r, before); errSource == nil && !before.Equal(after) {
			errSource = errSourceChanges
		}
		return errors.Join(errSource, errCopy)
	})
	switch {
	case errSource != nil:
		return nil, errSource
	case err != nil:
		return nil, err
	}
	return warnings, nil
}

// scanSource lists the files of the source. It returns an error unless a later scan is certain to show any change.
func (c Cloner) scanSource(ctx context.Context, r ondemand.CloneRequest, earlier *treetar.Inventory) (tree treetar.Tree, _ *treetar.Inventory, err error) {
	tree.Dir, err = filepath.EvalSymlinks(r.Source) // For an image file, it is a link of the pool's.
	if err != nil {
		return tree, nil, err
	}
	if c.Gate != nil {
		if c.Gate.isSwapping(tree.Dir) {
			return tree, nil, errors.New("a restore of it has not finished")
		}
		tree = c.Gate.dataTree(tree.Dir)
	}

	showsChanges, err := treetar.StampsEveryWrite(tree.Dir)
	if err != nil {
		return tree, nil, err
	}
	if !showsChanges {
		switch inUse, err := r.IsInUse(ctx); {
		case err != nil:
			return tree, nil, fmt.Errorf("find its users: %w", err)
		case inUse:
			return tree, nil, errSourceInUse
		}
	}

	files, err := treetar.Scan(ctx, tree, earlier)
	if err == nil && showsChanges && files.Digest() == "" {
		err = errSourceChanges
	}
	return tree, files, err
}

// checkCloneFits returns an error unless all of a tree can be copied, and fits both the claim and the disk.
func checkCloneFits(ctx context.Context, tree treetar.Tree, r ondemand.CloneRequest) error {
	survey, err := treetar.Measure(ctx, tree)
	switch {
	case err != nil:
		return err
	case survey.TooDeep != nil:
		return survey.TooDeep
	case len(survey.Mounts) > 0:
		return fmt.Errorf("%q in it is another mount, which a clone would lack: unmount it", survey.Mounts[0])
	}
	if size := dirpool.Fit(r.Record.Bytes, r.Quota, survey.Space, survey.Files); size > r.Record.Bytes {
		return fmt.Errorf("%w: create the claim again with a request of at least %dMi", errClaimTooSmall, size>>20)
	}

	need := survey.Space
	switch {
	case r.Quota == dirpool.QuotaImage:
		need = r.Record.Bytes
	case canReflink(tree.Dir, string(r.Pool)):
		need = survey.Files * reflinkCost
	}
	if need > r.Spare {
		return fmt.Errorf("the disk of %s cannot spare the %sB that the clone needs: free some space, as by erasing volumes in the trash", r.Pool, units.Size(need))
	}
	return nil
}
