package csinode

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// nodeIDAnnotation is the Node annotation that maps driver names to node IDs, as JSON.
const nodeIDAnnotation = "csi.volume.kubernetes.io/nodeid"

// merge adds or updates drivers in a CSINode, removes those that are nil, and reports whether
// anything changed.
func merge(node *storagev1.CSINode, drivers map[string]*Driver) (changed bool) {
	before := node.Spec.DeepCopy()
	if node.Spec.Drivers == nil {
		node.Spec.Drivers = []storagev1.CSINodeDriver{} // the API requires a list
	}
	for _, name := range slices.Sorted(maps.Keys(drivers)) {
		i := slices.IndexFunc(node.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == name })
		switch d := drivers[name]; {
		case d == nil && i >= 0:
			node.Spec.Drivers = slices.Delete(node.Spec.Drivers, i, i+1)
		case d == nil:
		case i >= 0:
			node.Spec.Drivers[i] = d.entry()
		default:
			node.Spec.Drivers = append(node.Spec.Drivers, d.entry())
		}
	}
	return !equality.Semantic.DeepEqual(before, &node.Spec)
}

// removalOfChanged returns the argument with which merge removes the entries that drivers would change.
func removalOfChanged(node *storagev1.CSINode, drivers map[string]*Driver) map[string]*Driver {
	removal := map[string]*Driver{}
	for _, entry := range node.Spec.Drivers {
		if d := drivers[entry.Name]; d != nil && !equality.Semantic.DeepEqual(entry, d.entry()) {
			removal[entry.Name] = nil
		}
	}
	return removal
}

// entry converts d to its CSINode entry. A negative limit means no limit.
func (d *Driver) entry() storagev1.CSINodeDriver {
	entry := storagev1.CSINodeDriver{Name: d.Name, NodeID: d.NodeID, TopologyKeys: slices.Sorted(maps.Keys(d.Topology))}
	if d.MaxVolumes > 0 {
		count := int32(min(d.MaxVolumes, math.MaxInt32))
		entry.Allocatable = &storagev1.VolumeNodeResources{Count: &count}
	}
	return entry
}

// ownedBy reports whether a CSINode belongs to the Node with this UID.
func ownedBy(c *storagev1.CSINode, node *v1.Node) bool {
	for _, owner := range c.OwnerReferences {
		if owner.Kind == "Node" && owner.Name == node.Name && owner.UID == node.UID {
			return true
		}
	}
	return false
}

// nodePatch returns the merge patch that updates the Node's ID annotation and topology labels, or
// nil if they are current. As upstream, it retains the labels of a removed driver, since another
// driver may use them. rejected contains the drivers whose topology conflicts with existing labels.
func nodePatch(node *v1.Node, drivers map[string]*Driver) (patch []byte, rejected map[string]error, err error) {
	ids := map[string]string{}
	if text := node.Annotations[nodeIDAnnotation]; text != "" {
		if err := json.Unmarshal([]byte(text), &ids); err != nil {
			return nil, nil, fmt.Errorf("annotation %s of Node %s cannot be read; remove it: %w", nodeIDAnnotation, node.Name, err)
		}
	}

	before := maps.Clone(ids)
	labels := map[string]string{}
	rejected = map[string]error{}
	for _, name := range slices.Sorted(maps.Keys(drivers)) {
		d := drivers[name]
		if d == nil {
			delete(ids, name)
			continue
		}
		if err := checkTopology(node.Labels, labels, d); err != nil {
			rejected[name] = err
			continue
		}
		ids[name] = d.NodeID
		for key, value := range d.Topology {
			if node.Labels[key] != value {
				labels[key] = value
			}
		}
	}

	metadata := map[string]any{}
	if !maps.Equal(before, ids) {
		var value any // null removes the annotation
		if len(ids) > 0 {
			text, err := json.Marshal(ids)
			if err != nil {
				return nil, nil, fmt.Errorf("encode annotation: %w", err)
			}
			value = string(text)
		}
		metadata["annotations"] = map[string]any{nodeIDAnnotation: value}
	}

	if len(labels) > 0 {
		metadata["labels"] = labels
	}
	if len(metadata) == 0 {
		return nil, rejected, nil
	}

	metadata["uid"] = node.UID
	// Fail if the annotation has changed concurrently.
	metadata["resourceVersion"] = node.ResourceVersion
	patch, err = json.Marshal(map[string]any{"metadata": metadata})
	if err != nil {
		return nil, nil, fmt.Errorf("encode patch: %w", err)
	}
	return patch, rejected, nil
}

// checkTopology returns an error if a driver's topology conflicts with have, the Node's labels, or with
// next, the labels that other drivers are about to add.
func checkTopology(have, next map[string]string, d *Driver) error {
	for _, key := range slices.Sorted(maps.Keys(d.Topology)) {
		for _, labels := range []map[string]string{have, next} {
			if value, ok := labels[key]; ok && value != d.Topology[key] {
				return fmt.Errorf("CSI driver %s reports topology %s=%s, but the node's label is %s: the driver is not published", d.Name, key, d.Topology[key], value)
			}
		}
	}
	return nil
}
