package collector

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// Drivers are the CSI drivers whose volumes are lost with their node, by name.
type Drivers map[string]Driver

// A Driver describes the volumes of a CSI driver.
type Driver struct {
	// references are tried in order, until one names a node.
	references []nodeReference
	// RemoveFinalizer permits removing the provisioner's finalizer from a deleted volume.
	RemoveFinalizer bool
}

// A nodeReference says where a PersistentVolume names its node.
type nodeReference struct {
	kind referenceKind
	key  string
}

type referenceKind string

const (
	byAffinity   referenceKind = "affinity"   // the key is a node label in the volume's affinity
	byAnnotation referenceKind = "annotation" // the key is an annotation of the volume
	byAttribute  referenceKind = "attribute"  // the key is a CSI volume attribute
)

// ParseDrivers parses entries of the form DRIVER[=REFERENCE[|REFERENCE...]], where a reference is affinity[:KEY],
// annotation:KEY or attribute:KEY. It skips empty entries.
func ParseDrivers(entries []string) (Drivers, error) {
	drivers := Drivers{}
	for _, entry := range entries {
		name, references, hasReferences := strings.Cut(entry, "=")
		name = strings.TrimSpace(name)
		_, isRepeated := drivers[name]
		switch {
		case name == "" && !hasReferences:
			continue
		case name == "":
			return nil, fmt.Errorf("%q names no driver", entry)
		case isRepeated:
			return nil, fmt.Errorf("driver %s is listed twice; separate its references by |", name)
		case !hasReferences:
			references = defaultReferences(name)
		}

		var driver Driver
		for text := range strings.SplitSeq(references, "|") {
			reference, ok := parseReference(text)
			if !ok {
				return nil, fmt.Errorf("driver %s: %q is none of affinity, affinity:KEY, annotation:KEY and attribute:KEY", name, text)
			}
			driver.references = append(driver.references, reference)
		}
		drivers[name] = driver
	}
	return drivers, nil
}

// defaultReferences returns upstream's references for a driver that is listed without any.
func defaultReferences(driver string) string {
	if driver == "localdisk.csi.acstor.io" { // Its volumes have no affinity, and get the annotation at a failover.
		return "annotation:" + driver + "/selected-node|attribute:" + driver + "/selected-initial-node"
	}
	return string(byAffinity)
}

func parseReference(text string) (_ nodeReference, ok bool) {
	kind, key, hasKey := strings.Cut(strings.TrimSpace(text), ":")
	r := nodeReference{kind: referenceKind(kind), key: strings.TrimSpace(key)}
	if r.kind == byAffinity && !hasKey {
		r.key = v1.LabelHostname
	}
	isKnown := r.kind == byAffinity || r.kind == byAnnotation || r.kind == byAttribute
	return r, isKnown && r.key != ""
}

// driverOf returns the driver of a volume, and false if cleanup does not apply to the volume. A local volume
// counts as one of a driver that names its node by the hostname.
func (d Drivers) driverOf(pv *v1.PersistentVolume) (_ Driver, ok bool) {
	if pv.Spec.CSI != nil {
		driver, ok := d[pv.Spec.CSI.Driver]
		return driver, ok
	}
	return Driver{references: []nodeReference{{byAffinity, v1.LabelHostname}}}, pv.Spec.Local != nil
}

// A location is the nodes of which a volume needs one. It is unknown if it has no hosts.
type location struct {
	// hosts are names of nodes, or values of the label. They are sorted.
	hosts []string
	// label and affinity are set if the hosts are from the volume's affinity.
	label    string
	affinity *v1.NodeSelector
}

// locate returns the location of one of the driver's volumes.
func (d Driver) locate(pv *v1.PersistentVolume) location {
	for _, r := range d.references {
		var name string
		switch r.kind {
		case byAffinity:
			if hosts := hosts(pv, r.key); len(hosts) > 0 {
				return location{hosts: hosts, label: r.key, affinity: pv.Spec.NodeAffinity.Required}
			}
		case byAnnotation:
			name = pv.Annotations[r.key]
		case byAttribute:
			name = pv.Spec.CSI.VolumeAttributes[r.key]
		}
		if name != "" {
			return location{hosts: []string{name}}
		}
	}
	return location{}
}
