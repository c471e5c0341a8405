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

	affinity *v1.VolumeNodeAffinity
	hosts    []string // see [hosts]

	target   target
	claim    types.NamespacedName // set for targetClaim, as is claimUID
	claimUID types.UID
}

func newLocalVolume(pv *v1.PersistentVolume) *localVolume {
	v := &localVolume{
		name:            pv.Name,
		uid:             pv.UID,
		resourceVersion: pv.ResourceVersion,
		phase:           pv.Status.Phase,
		terminating:     pv.DeletionTimestamp != nil,
		waitsForNode:    waitsForNode(pv),
		affinity:        pv.Spec.NodeAffinity,
		hosts:           hosts(pv),
		target:          targetOf(pv),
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

// lost reports whether the node of a volume is certainly gone: its affinity names hosts, none of
// them exists, and no other node satisfies the affinity.
//
// Weaker conditions are not sufficient. A zone may be temporarily empty, and a node that merely
// lost a label still has its disks.
func (s nodeSet) lost(pv *localVolume) bool {
	if len(pv.hosts) == 0 || s.hosts.HasAny(pv.hosts...) {
		return false
	}
	selector, err := nodeaffinity.NewNodeSelector(pv.affinity.Required)
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(s.nodes, func(node *metav1.PartialObjectMetadata) bool {
		return selector.Match(&v1.Node{ObjectMeta: node.ObjectMeta})
	})
}

// hosts returns the hostnames that a volume's affinity allows, sorted. A node must satisfy all
// expressions of a term, and any one of the terms.
func hosts(pv *v1.PersistentVolume) []string {
	if pv.Spec.NodeAffinity == nil || pv.Spec.NodeAffinity.Required == nil {
		return nil
	}
	all := sets.New[string]()
	for _, term := range pv.Spec.NodeAffinity.Required.NodeSelectorTerms {
		var allowed sets.Set[string]
		for _, e := range term.MatchExpressions {
			if e.Key != v1.LabelHostname || e.Operator != v1.NodeSelectorOpIn {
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
)

// targetOf says what to delete for a volume whose node is gone.
//
//	Bound ── claim deleted ─► Released, policy Delete ─► volume deleted
//	                      └─► Released, other policy: retained
//	Available, any policy ─────────────────────────────► volume deleted
//	Pending, Failed: retained
func targetOf(pv *v1.PersistentVolume) target {
	phase := pv.Status.Phase
	isBeingBound := pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != ""
	switch {
	case phase == v1.VolumeBound && pv.Spec.ClaimRef != nil:
		return targetClaim
	case pv.DeletionTimestamp != nil && waitsForNode(pv):
		return targetVolume
	case pv.DeletionTimestamp != nil:
		return targetNone
	case phase == v1.VolumeAvailable && !isBeingBound:
		return targetVolume
	case phase == v1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete:
		return targetVolume
	default:
		return targetNone
	}
}

// directoryProvisioner is the provisioner name of Holdfast's directory volumes.
const directoryProvisioner = "directory.holdfast.dev"

// waitsForNode reports whether a volume has the finalizer that only the provisioner on its node
// would remove. Finalizers of other provisioners are never removed.
func waitsForNode(pv *v1.PersistentVolume) bool {
	return pv.Annotations[volume.AnnDynamicallyProvisioned] == directoryProvisioner &&
		slices.Contains(pv.Finalizers, volume.PVDeletionProtectionFinalizer)
}
