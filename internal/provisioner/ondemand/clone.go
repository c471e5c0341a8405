package ondemand

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A clone is a claim whose dataSource is another claim of its namespace. Its directory appears in the pool only once it
// is complete, and only then gets a PersistentVolume, so a clone never starts empty.

// A CloneRequest describes the directory of a clone, and its source.
type CloneRequest struct {
	// Source is the directory that the pods of the source mount.
	Source string
	// IsInUse reports whether a pod has the source.
	IsInUse func(context.Context) (bool, error)

	// These are the arguments of [dirpool.Pool.Import].
	Pool   dirpool.Pool
	Name   string
	Record dirpool.Record
	Quota  dirpool.Quota
	// Spare is how many bytes of the pool's filesystem the clone may take.
	Spare int64
}

// A cloneWaitError says why a clone has no directory yet. Another node would be of no help.
type cloneWaitError struct {
	source string
	cause  error
}

func (e *cloneWaitError) Error() string {
	return fmt.Sprintf("waiting to clone claim %s: %v", e.source, e.cause)
}

func (e *cloneWaitError) Unwrap() error { return e.cause }

// An otherNodeError says that a claim must be provisioned on the node that has the source of a clone.
type otherNodeError struct{ clone, node string }

func (e *otherNodeError) Error() string {
	return fmt.Sprintf("the source of claim %s is on node %s, so this claim moves there", e.clone, e.node)
}

// sourceOf returns the name of the claim that a claim is a clone of, or "". The API server mirrors such a
// source from dataSourceRef, unless that names a namespace.
func sourceOf(claim *corev1.PersistentVolumeClaim) string {
	if ref := claim.Spec.DataSourceRef; ref != nil {
		isOwnNamespace := ref.Namespace == nil || *ref.Namespace == claim.Namespace
		if isClaim(ref.APIGroup, ref.Kind) && isOwnNamespace {
			return ref.Name
		}
		return ""
	}
	if ref := claim.Spec.DataSource; ref != nil && isClaim(ref.APIGroup, ref.Kind) {
		return ref.Name
	}
	return ""
}

func isClaim(group *string, kind string) bool {
	return (group == nil || *group == corev1.GroupName) && kind == "PersistentVolumeClaim"
}

// clone starts or continues the creation of a clone's directory, which a later sync finds in the pool. It therefore
// always returns an error: errStale during the first attempt, and otherwise the reason for the delay.
func (p *Provisioner) clone(ctx context.Context, v *volume, pools []*pool) error {
	err := p.ensureClone(ctx, v, pools)
	if _, isElsewhere := errors.AsType[*otherNodeError](err); isElsewhere {
		return err
	}
	return &cloneWaitError{source: sourceOf(v.claim), cause: err}
}

func (p *Provisioner) ensureClone(ctx context.Context, v *volume, pools []*pool) error {
	if p.clones.isRunning(v.name) {
		return p.clones.status(v.name)
	}
	source, err := p.findSource(ctx, v.claim, pools)
	if err != nil {
		return err
	}

	// The capacity that was reserved along with another claim of its pod is now the clone's own.
	delete(v.pool.reserved, v.name)
	delete(p.placement.reservations, v.name)
	size := requested(v.claim)
	isUnlimited := v.pool.Quota == dirpool.QuotaNever || source.pool == v.pool && source.dir.Limit == "" && v.pool.Quota != dirpool.QuotaImage
	if err := checkCapacity(v.pool, pools, size); err != nil && (!v.pool.overcommit || !isUnlimited) {
		return err
	}
	if err := p.cfg.Pools.Register(v.pool.Pool()); err != nil {
		return fmt.Errorf("register the pool: %w", err)
	}

	path := source.pool.Pool().Path(source.dirName)
	request := CloneRequest{
		Source: path,
		IsInUse: func(ctx context.Context) (bool, error) {
			user, err := p.inventory.DirectoryUser(ctx, path, source.name)
			return user != "", err
		},
		Pool:   v.pool.Pool(),
		Name:   v.dirName,
		Record: dirpool.Record{Claim: claimKey(v.claim), Bytes: size, Pending: true},
		Quota:  v.pool.Quota,
		Spare:  p.spareBytes(v.pool),
	}
	if err := p.clones.checkDue(ctx, v.name, request); err != nil {
		return err
	}
	p.clones.start(ctx, v, request)
	p.clones.reserveIn(v.pool)
	return p.clones.status(v.name)
}

// findSource returns the volume of a clone's source. With an [otherNodeError], that volume is on another node.
func (p *Provisioner) findSource(ctx context.Context, clone *corev1.PersistentVolumeClaim, pools []*pool) (*volume, error) {
	claim, err := p.getClaim(ctx, clone.Namespace, sourceOf(clone))
	switch {
	case err != nil:
		return nil, err
	case claim == nil:
		return nil, fmt.Errorf("namespace %s has no such claim: create it, or delete this claim and correct its spec.dataSource", clone.Namespace)
	case claim.DeletionTimestamp != nil:
		return nil, errors.New("it is being deleted")
	case claim.Spec.VolumeName == "":
		return nil, errors.New("it has no volume yet: run a pod that uses it")
	}

	for _, pool := range pools {
		i := slices.IndexFunc(pool.withPV, func(v *volume) bool { return v.name == claim.Spec.VolumeName && localpv.ClaimUID(v.pv) == claim.UID })
		if i >= 0 {
			return pool.withPV[i], pool.withPV[i].checkCloneable()
		}
	}
	switch node, err := p.nodeOf(ctx, claim); {
	case err != nil:
		return nil, err
	case node != p.cfg.NodeName:
		return nil, &otherNodeError{clone: clone.Name, node: node}
	}
	return nil, errors.New("its directory is missing, adopted, or in a pool that cannot be used: see the status of its volume")
}

// checkCloneable returns an error unless the directory of a bound volume has its claim's data.
func (v *volume) checkCloneable() error {
	switch {
	case v.pool.err != nil:
		return v.pool.err
	case v.dir.Err != nil:
		return v.dir.Err
	case v.stale != nil:
		return fmt.Errorf("its PersistentVolume %w", v.stale)
	case v.moved:
		return errors.New("its pool is being moved")
	case v.dir.Detached:
		return errors.New("its image file is not mounted yet")
	case v.dir.Unfilled:
		return errors.New("an import into it has not succeeded")
	}
	return nil
}

// nodeOf returns the name of the node that has the directory of a bound claim.
func (p *Provisioner) nodeOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) (string, error) {
	pv, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return "", fmt.Errorf("get its PersistentVolume: %w", err)
	}
	if pv.Labels[nodeLabel] == "" {
		return "", fmt.Errorf("its PersistentVolume %s is not a directory volume, and only those can be cloned: copy its data in a pod instead", pv.Name)
	}

	// The label is a digest of the name. The claim has the name unless the node was renamed, and the hostname in the
	// affinity usually equals it.
	names := append(localpv.PossibleNodeNames(pv), p.cfg.NodeName, claim.Annotations[helpers.AnnSelectedNode])
	i := slices.IndexFunc(names, func(name string) bool { return digest(name) == pv.Labels[nodeLabel] })
	if i < 0 {
		return "", fmt.Errorf("it is on another node: set this claim's annotation %s to the name of that node", helpers.AnnSelectedNode)
	}
	return names[i], nil
}

// checkFollowsClone returns an [otherNodeError] if sibling, another claim of the same pod, is a clone on another node.
// The pod could otherwise never have both volumes.
func (p *Provisioner) checkFollowsClone(ctx context.Context, sibling *corev1.PersistentVolumeClaim, pools []*pool) error {
	if sourceOf(sibling) == "" || poolFor(pools, sibling) == nil {
		return nil
	}
	if sibling.Spec.VolumeName != "" {
		if node, err := p.nodeOf(ctx, sibling); err == nil && node != p.cfg.NodeName {
			return &otherNodeError{clone: sibling.Name, node: node}
		}
		return nil
	}
	_, err := p.findSource(ctx, sibling, pools)
	if elsewhere, ok := errors.AsType[*otherNodeError](err); ok {
		return elsewhere
	}
	return nil // Any other problem is reported on the clone.
}

// getClaim returns a claim from the API, or nil if it does not exist. The role grants list, but not get.
func (p *Provisioner) getClaim(ctx context.Context, namespace, name string) (*corev1.PersistentVolumeClaim, error) {
	list, err := p.cfg.Client.CoreV1().PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, name).String(),
	})
	if err != nil {
		return nil, fmt.Errorf("get claim %s: %w", name, err)
	}
	if i := slices.IndexFunc(list.Items, func(claim corev1.PersistentVolumeClaim) bool { return claim.Name == name }); i >= 0 {
		return &list.Items[i], nil
	}
	return nil, nil
}
