package collector

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/component-helpers/storage/volume"
)

// A localVolume is what cleanup needs to know of a PersistentVolume, of which a cluster may have
// tens of thousands. It is immutable.
type localVolume struct {
	name            string
	uid             types.UID
	resourceVersion string
	phase           v1.PersistentVolumePhase
	terminating     bool
	waitsForNode    bool // see [waitsForNode]

	location

	target   target
	claim    types.NamespacedName // set for targetClaim, as is claimUID
	claimUID types.UID
}

func newLocalVolume(pv *v1.PersistentVolume, driver Driver) *localVolume {
	v := &localVolume{
		name:            pv.Name,
		uid:             pv.UID,
		resourceVersion: pv.ResourceVersion,
		phase:           pv.Status.Phase,
		terminating:     pv.DeletionTimestamp != nil,
		waitsForNode:    waitsForNode(pv),
		location:        driver.locate(pv),
		target:          targetOf(pv, driver),
	}
	if v.target == targetClaim {
		v.claim = types.NamespacedName{Namespace: pv.Spec.ClaimRef.Namespace, Name: pv.Spec.ClaimRef.Name}
		v.claimUID = pv.Spec.ClaimRef.UID
	}
	return v
}

// A nodeSet is a snapshot of a cluster's nodes.
type nodeSet struct {
	nodes []*metav1.PartialObjectMetadata
	hosts sets.Set[string] // their names and the values of their hostname labels
}

func newNodeSet(nodes []*metav1.PartialObjectMetadata) nodeSet {
	s := nodeSet{nodes: nodes, hosts: make(sets.Set[string], len(nodes))}
	for _, node := range nodes {
		s.hosts.Insert(node.Name)
		if host, ok := node.Labels[v1.LabelHostname]; ok {
			s.hosts.Insert(host)
		}
	}
	return s
}

// lost reports whether the node of a volume is certainly gone: the volume names hosts, none of
// them exists, and no other node satisfies the affinity that names them.
//
// Weaker conditions are not sufficient. A zone may be temporarily empty, and a node that merely
// lost a label still has its disks.
func (s nodeSet) lost(pv *localVolume) bool {
	if len(pv.hosts) == 0 || s.hosts.HasAny(pv.hosts...) {
		return false
	}
	if pv.affinity == nil {
		return true
	}
	selector, err := nodeaffinity.NewNodeSelector(pv.affinity)
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(s.nodes, func(node *metav1.PartialObjectMetadata) bool {
		value, isLabelled := node.Labels[pv.label]
		return isLabelled && slices.Contains(pv.hosts, value) || selector.Match(&v1.Node{ObjectMeta: node.ObjectMeta})
	})
}

// hosts returns the values of a label that a volume's affinity allows, sorted. A node must satisfy all
// expressions of a term, and any one of the terms.
func hosts(pv *v1.PersistentVolume, label string) []string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	all := sets.New[string]()
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		var allowed sets.Set[string]
		for _, e := range term.MatchExpressions {
			if e.Key != label || e.Operator != v1.NodeSelectorOpIn {
				continue
			}
			if values := sets.New(e.Values...); allowed == nil {
				allowed = values
			} else {
				allowed = allowed.Intersection(values)
			}
		}
		all = all.Union(allowed)
	}
	return sets.List(all)
}

// A target is the object to delete for a volume whose node is gone.
type target int

const (
	targetNone target = iota
	targetClaim
	targetVolume
	targetFinalizer // that of a CSI driver's provisioner
)

// targetOf says what to delete for a volume whose node is gone.
//
//	Bound ── claim deleted ─► Released, policy Delete ─► volume deleted ─► finalizer removed, if the driver permits
//	                      └─► Released, other policy: retained
//	Available, any policy ─────────────────────────────► volume deleted
//	Pending, Failed: retained
func targetOf(pv *v1.PersistentVolume, driver Driver) target {
	phase := pv.Status.Phase
	isBeingBound := pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
	isReclaimable := phase == v1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete
	hasFinalizer := slices.Contains(pv.Finalizers, volume.PVDeletionProtectionFinalizer)
	switch {
	case phase == v1.VolumeBound && pv.Spec.ClaimRef != nil:
		return targetClaim
	case pv.DeletionTimestamp != nil && waitsForNode(pv):
		return targetVolume
	case pv.DeletionTimestamp != nil && isReclaimable && hasFinalizer && driver.RemoveFinalizer:
		return targetFinalizer
	case pv.DeletionTimestamp != nil:
		return targetNone
	case phase == v1.VolumeAvailable && !isBeingBound:
		return targetVolume
	case isReclaimable:
		return targetVolume
	default:
		return targetNone
	}
}

// directoryProvisioner is the provisioner name of Holdfast's directory volumes.
const directoryProvisioner = "directory.holdfast.dev"

// waitsForNode reports whether a volume has the finalizer that only the provisioner on its node
// would remove. For other provisioners, see [Driver.RemoveFinalizer].
func waitsForNode(pv *v1.PersistentVolume) bool {
	return pv.Annotations[volume.AnnDynamicallyProvisioned] == directoryProvisioner &&
		slices.Contains(pv.Finalizers, volume.PVDeletionProtectionFinalizer)
}
