package ondemand

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// recoverVolume gives a new claim the directory of an earlier claim, if the new claim is entitled
// to a directory, and then sets v.dir.
func (p *Provisioner) recoverVolume(ctx context.Context, v *volume, pools []*pool) error {
	old, err := findRecoverable(p.tenancy, v, pools)
	if err != nil || old == nil {
		return err
	}
	// A static pod and its mounts outlive the store. On a single node such a pod is the intended user
	// of the retained data, so a mount is no obstacle.
	check := p.checkUnused
	if p.cfg.SingleNode && old.dir.Claim == claimKey(v.claim) {
		check = p.checkUnshared
	}

	if err := check(ctx, old.hostPath(), pools, otherPVs{}); err != nil {
		return fmt.Errorf("recover volume %s: %w", old.name, err)
	}
	if size := requested(v.claim); size > old.dir.Bytes {
		if err := p.resize(old.pool, pools, old.dirName, size); err != nil {
			return err
		}
	}

	r := reassigned(old.dir.Record, claimKey(v.claim))
	r.ClaimUID = v.claim.UID
	if err := old.pool.Pool().Transfer(old.dirName, v.dirName, r); err != nil {
		return err
	}
	delete(old.pool.Volumes, old.dirName)
	old.dir.Record = r
	v.dir = old.dir
	v.pool.Volumes[v.dirName] = old.dir
	return nil
}

// reassigned returns the record of data that is now retained for the claim NAMESPACE/NAME.
func reassigned(r dirpool.Record, claim string) dirpool.Record {
	return dirpool.Record{
		Version:  r.Version,
		Bytes:    r.Bytes,
		Limit:    r.Limit,
		Project:  r.Project,
		Deleted:  r.Deleted,
		Expires:  r.Expires,
		Claim:    claim,
		ClaimUID: r.ClaimUID,
		Exported: r.Exported,
	}
}

// findRecoverable returns the directory whose data the claim of v is entitled to, or nil. With an
// error the claim has to wait: an empty volume would hide its data.
func findRecoverable(node lifecycle.Node, v *volume, pools []*pool) (*volume, error) {
	annotation := v.claim.Annotations[lifecycle.AnnRecover]
	if annotation == lifecycle.RecoverNone {
		return nil, nil
	}
	found := candidates(node, v.claim, pools)
	var names []string
	for _, old := range found {
		names = append(names, old.name)
	}

	slices.Sort(names)
	chooseHint := fmt.Sprintf("set the claim's annotation %s to one of %q, or to %q for an empty volume", lifecycle.AnnRecover, names, lifecycle.RecoverNone)
	switch {
	case len(found) == 0 && annotation != "":
		if pv := retainingPV(node, v.claim, pools); pv != nil {
			return nil, fmt.Errorf("its data is retained by the Released PersistentVolume %s: %s, and this claim gets the data", pv.Name, node.DeleteRetainedHint(pv))
		}
		return nil, fmt.Errorf("annotation %s: %s has no volume %q of namespace %s: correct or remove the annotation, or undelete the volume",
			lifecycle.AnnRecover, v.pool.HostDir, annotation, v.claim.Namespace)
	case len(found) == 0:
		return nil, nil
	case len(found) > 1:
		return nil, fmt.Errorf("there are several volumes of earlier claims with this name: %s", chooseHint)
	}

	switch old := found[0]; {
	case old.pv != nil:
		return nil, fmt.Errorf("its data is held by the stale PersistentVolume %s: %s", old.name, node.UnbindHint(old.pv))
	case !old.pool.SharesPool(v.pool.Class):
		return nil, fmt.Errorf("its data is in %s: create the claim again with the class %s, or annotate it with %s=%s for an empty volume",
			old.pool.HostDir, old.pool.class, lifecycle.AnnRecover, lifecycle.RecoverNone)
	case annotation == "" && isReleaseUnknown(old.dir.Record):
		return nil, fmt.Errorf("an earlier claim with this name left data, and Holdfast 0.2.0 did not record whether it was deleted: %s", chooseHint)
	default:
		return old, nil
	}
}

// candidates returns the directories that claim is, or may be, entitled to. A directory that has a
// PersistentVolume is included only if the PersistentVolume is stale.
func candidates(node lifecycle.Node, claim *corev1.PersistentVolumeClaim, pools []*pool) (found []*volume) {
	for _, p := range pools {
		for name, dir := range p.Volumes {
			t := tenant(name, dir.Record)
			// tenant treats an unknown release as a release. Here such a directory counts, so that
			// findRecoverable can make the operator choose.
			t.Released = dir.Released
			isAboutToBeDiscarded := dir.Pending && dir.Empty
			if !node.Entitles(claim, t) || isAboutToBeDiscarded {
				continue
			}
			switch i := slices.IndexFunc(p.withPV, func(v *volume) bool { return v.dirName == name }); {
			case i < 0:
				found = append(found, &volume{name: t.Volume, dirName: name, pool: p, dir: dir})
			case p.withPV[i].stale != nil:
				found = append(found, p.withPV[i])
			}
		}
	}
	return found
}

// retainingPV returns the released PersistentVolume that retains the data to which claim is entitled,
// or nil.
func retainingPV(node lifecycle.Node, claim *corev1.PersistentVolumeClaim, pools []*pool) *corev1.PersistentVolume {
	for _, p := range pools {
		for _, v := range p.withPV {
			if retained(v.pv) && node.Entitles(claim, tenant(v.dirName, v.dir.Record)) {
				return v.pv
			}
		}
	}
	return nil
}

// successor returns the name of a volume without a PersistentVolume whose data belongs to the name of
// pv's claim, or "".
func successor(node lifecycle.Node, pv *corev1.PersistentVolume, volumes []*volume) string {
	for _, v := range volumes {
		if v.orphaned() && node.Retains(tenant(v.dirName, v.dir.Record), pv) {
			return v.name
		}
	}
	return ""
}

// orphaned reports whether v is a directory in the pool that no API object refers to.
func (v *volume) orphaned() bool { return v.pv == nil && v.claim == nil && v.dir != nil && !v.deleted }

// Reserved returns the path of a directory whose data is for a pending claim, or "". It is as of the
// last sync.
func (p *Provisioner) Reserved(claim *corev1.PersistentVolumeClaim) (path string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for path, t := range p.orphans {
		if p.tenancy.Entitles(claim, t) {
			return path
		}
	}
	return ""
}

// orphans returns the last claim of each directory without a PersistentVolume, by path.
func orphans(volumes []*volume) map[string]lifecycle.Tenant {
	tenants := map[string]lifecycle.Tenant{}
	for _, v := range volumes {
		if v.orphaned() {
			tenants[v.hostPath()] = tenant(v.dirName, v.dir.Record)
		}
	}
	return tenants
}
