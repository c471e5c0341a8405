package ondemand

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/pvscan"
)

// errInUse is matched by the error for a directory that has another user.
var errInUse = errors.New("the directory is in use")

// otherPVs describes the PersistentVolumes that must not refer to a directory. The zero value means all.
type otherPVs struct {
	// exempt, if not nil, selects the PersistentVolumes to ignore.
	exempt func(*corev1.PersistentVolume) bool
	// asOf, if not nil, is the version of a PersistentVolume that calls for the check. Only the changes up to
	// that version must be seen then, which needs no list.
	asOf *corev1.PersistentVolume
}

// exceptPV returns the PersistentVolumes with another name than the given one.
func exceptPV(name string) otherPVs {
	return otherPVs{exempt: func(pv *corev1.PersistentVolume) bool { return pv.Name == name }}
}

// checkUnused returns an error if a container, another pool or one of others uses the storage at a host path.
func (p *Provisioner) checkUnused(ctx context.Context, path string, pools []*pool, others otherPVs) error {
	local, _ := localPath(path, pools)
	user, err := p.inventory.DirectoryUser(ctx, local, dirpool.VolumeAt(path))
	if err != nil {
		return fmt.Errorf("find the users of %s: %w", path, err)
	}
	if user != "" {
		return fmt.Errorf("%w: %s", errInUse, user)
	}
	return p.checkUnshared(ctx, path, pools, others)
}

// checkUnshared is checkUnused without regard to containers.
func (p *Provisioner) checkUnshared(ctx context.Context, path string, pools []*pool, others otherPVs) error {
	local, _ := localPath(path, pools)
	dir := p.inventory.Locate(ctx, local, false)
	if dir.Err != nil {
		return dir.Err
	}
	for _, other := range pools {
		if dir.Contains(p.inventory.Locate(ctx, string(other.Pool()), false)) {
			return fmt.Errorf("%w: it contains the directory of class %s", errInUse, other.class)
		}
	}

	node, err := p.node(ctx)
	if err != nil {
		return err
	}
	isCandidate := func(pv *corev1.PersistentVolume) bool {
		isExempt := others.exempt != nil && others.exempt(pv)
		return hostPathOf(pv) != "" && !isExempt && helpers.CheckNodeAffinity(pv, node.Labels) == nil
	}
	check := func(pv *corev1.PersistentVolume) error {
		otherPath := hostPathOf(pv)
		otherLocal, isInPool := localPath(otherPath, pools)
		resolveOnHost := !isInPool
		other := p.inventory.Locate(ctx, otherLocal, resolveOnHost)
		shared := other.Err == nil && dir.Overlaps(other)
		// A path that cannot be resolved, as on a hung mount, is compared as text.
		if other.Err != nil {
			shared = dirpool.Class{HostDir: path}.Overlaps(otherPath)
		}
		if !shared {
			return nil
		}
		p.blockers[path] = pv.Name
		return fmt.Errorf("%w: PersistentVolume %s also refers to it, as %s", errInUse, pv.Name, otherPath)
	}

	// If the PersistentVolume that blocked the last attempt still shares the storage, there is no need to
	// list all PersistentVolumes.
	if name, blocked := p.blockers[path]; blocked {
		delete(p.blockers, path)
		pv, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		if err == nil && isCandidate(pv) {
			if err := check(pv); err != nil {
				return err
			}
		}
	}

	candidates, err := p.findPVs(ctx, others.asOf, isCandidate)
	if err != nil {
		return err
	}
	for _, pv := range candidates {
		if err := check(pv); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// findPVs returns the matching PersistentVolumes among those that can be used on this node. The informer does not
// suffice, because it has only this provisioner's volumes. asOf may be nil; see [otherPVs].
func (p *Provisioner) findPVs(ctx context.Context, asOf *corev1.PersistentVolume, match func(*corev1.PersistentVolume) bool) ([]*corev1.PersistentVolume, error) {
	if asOf != nil && p.cfg.PVsAsOf != nil {
		if pvs, ok := p.cfg.PVsAsOf(ctx, asOf); ok {
			return slices.DeleteFunc(slices.Clone(pvs), func(pv *corev1.PersistentVolume) bool { return !match(pv) }), nil
		}
	}
	return pvscan.Filter{Match: match}.List(ctx, p.cfg.Client)
}

func hostPathOf(pv *corev1.PersistentVolume) string {
	switch {
	case pv.Spec.Local != nil:
		return pv.Spec.Local.Path
	case pv.Spec.HostPath != nil:
		return pv.Spec.HostPath.Path
	default:
		return ""
	}
}

// localPath returns where this process sees a host path, and whether the path is in a pool.
func localPath(path string, pools []*pool) (string, bool) {
	for _, p := range pools {
		if rest, ok := fspath.Rel(path, p.HostDir); ok {
			return filepath.Join(string(p.Pool()), rest), true
		}
	}
	return path, false
}

// rejectOverlaps sets the error of pools that overlap through links or mounts, which the validation
// of their paths cannot detect.
func (p *Provisioner) rejectOverlaps(ctx context.Context, pools []*pool) {
	isSeparate := func(other *pool) bool { return !other.SharesPool(pools[0].Class) }
	if !slices.ContainsFunc(pools, isSeparate) {
		return
	}
	located := map[*pool]diskprobe.Entry{}
	for _, pool := range pools {
		if pool.err == nil {
			located[pool] = p.inventory.Locate(ctx, string(pool.Pool()), false)
		}
	}

	for _, a := range pools {
		for _, b := range pools {
			if a.err != nil || a.SharesPool(b.Class) {
				continue
			}
			if located[a].Contains(located[b]) || located[b].Contains(located[a]) {
				a.err = fmt.Errorf("%s and %s of class %s overlap through a link or mount: use the same hostDir, or separate directories", a.HostDir, b.HostDir, b.class)
			}
		}
	}
}
