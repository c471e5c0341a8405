package reconciler

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// An ownerSearch is the result of searching the cluster's PVs for a volume.
type ownerSearch struct {
	identity diskprobe.Identity
	owners   []lifecycle.Owner
}

// owners returns [lifecycle.Sharing.Owners]. A volume with data is polled, so the cluster is searched only once for each
// attachment of a disk, and again for an operator's request. In between, only the decisive owner is read again.
func (r *Reconciler) owners(ctx context.Context, f lifecycle.Facts) (owners []lifecycle.Owner, err error) {
	r.mu.Lock()
	last, known := r.ownerSearches[f.Path]
	r.mu.Unlock()
	if known && isUnchanged(last.identity, f.Entry.Identity) && !f.WipeRequested {
		f.Owners = last.owners
		owners, err = r.refreshOwner(ctx, f)
	} else {
		owners, err = r.searchOwners(ctx, f)
	}
	if err != nil {
		return nil, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.ownerSearches[f.Path] = ownerSearch{f.Entry.Identity, owners}
	return owners, nil
}

// isUnchanged reports whether two identities differ only in their size, which some filesystems keep changing.
func isUnchanged(a, b diskprobe.Identity) bool {
	a.Size = b.Size
	return a == b
}

// searchOwners searches the cluster's PVs as of f.DueAt.
func (r *Reconciler) searchOwners(ctx context.Context, f lifecycle.Facts) (owners []lifecycle.Owner, _ error) {
	if r.cfg.Node.Standalone {
		return nil, nil
	}
	if scanned := r.cfg.Cache.Scan().Entries[f.Path]; scanned == nil || !isUnchanged(scanned.Identity, f.Entry.Identity) {
		return nil, errStale // The search is for the entries of the scan.
	}
	pvs, err := r.cfg.ListOtherPVs(ctx, f.DueAt)
	if err != nil {
		return nil, fmt.Errorf("look for its identity among the cluster's PersistentVolumes: %w", err)
	}
	for _, pv := range pvs {
		if owners, err = r.appendOwner(ctx, owners, pv, f.Entry.Identity); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(owners, func(a, b lifecycle.Owner) int { return strings.Compare(a.PV.Name, b.PV.Name) })
	return owners, nil
}

// refreshOwner returns f.Owners with the present state of the owner for which the volume is withheld.
func (r *Reconciler) refreshOwner(ctx context.Context, f lifecycle.Facts) ([]lifecycle.Owner, error) {
	owner := f.Owner()
	if owner == nil {
		return f.Owners, nil
	}
	i := slices.IndexFunc(f.Owners, func(o lifecycle.Owner) bool { return o.PV == owner.PV })
	owners := slices.Clone(f.Owners[:i])
	pv, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, owner.PV.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		// The claim has given its data up.
	case err != nil:
		return nil, fmt.Errorf("get PersistentVolume %s: %w", owner.PV.Name, err)
	default:
		if owners, err = r.appendOwner(ctx, owners, pv, f.Entry.Identity); err != nil {
			return nil, err
		}
	}
	return append(owners, f.Owners[i+1:]...), nil
}

// appendOwner appends pv to owners if the volume found may have its data.
func (r *Reconciler) appendOwner(ctx context.Context, owners []lifecycle.Owner, pv *v1.PersistentVolume, found diskprobe.Identity) ([]lifecycle.Owner, error) {
	id, ok := localpv.DataIdentity(pv)
	if !ok || !id.ReappearsAs(found) {
		return owners, nil
	}
	inService, err := r.isInService(ctx, pv)
	if err != nil {
		return nil, err
	}
	return append(owners, lifecycle.Owner{PV: pv, Identity: id, InService: inService}), nil
}

// isInService returns [lifecycle.Owner.InService].
func (r *Reconciler) isInService(ctx context.Context, pv *v1.PersistentVolume) (bool, error) {
	missing := []string{lifecycle.ReasonVanished, lifecycle.ReasonReplaced, lifecycle.ReasonLost, lifecycle.ReasonUnidentified}
	if slices.Contains(missing, pv.Annotations[localpv.AnnCondition]) {
		return false, nil
	}
	for _, name := range slices.Compact(localpv.CreatorNames(pv)) {
		node, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return false, fmt.Errorf("get the Node of PersistentVolume %s: %w", pv.Name, err)
		}
		isReady := func(c v1.NodeCondition) bool { return c.Type == v1.NodeReady && c.Status == v1.ConditionTrue }
		return slices.ContainsFunc(node.Status.Conditions, isReady), nil
	}
	return false, nil
}

// checkNotMovedHere returns an error if a volume whose wipe is due may be the missing disk of another node's claim. The
// record can be older than that claim, if the disk has been away since its release.
func (r *Reconciler) checkNotMovedHere(ctx context.Context, f lifecycle.Facts) (err error) {
	id := f.Entry.Identity
	mayHaveBeenAway := !id.Volatile && !f.Record.Writes.IsOf(id)
	if !mayHaveBeenAway || r.cfg.Cache.Scan().Entries[f.Path] == nil { // No class discovers the entry any longer.
		return nil
	}
	if f.Owners, err = r.searchOwners(ctx, f); err != nil {
		return fmt.Errorf("not wiped yet: %w", err)
	}
	if owner := f.Owner(); owner != nil && !owner.InService {
		step := f.Withheld()
		return fmt.Errorf("not wiped: it %s; %s", step.Message, step.Hint)
	}
	return nil
}
