package localpv

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// A provisioner must see its own PVs, and also all PVs that no provisioner has labelled, because a
// user may have written one for the same disk. A label selector has no "or", so it cannot say "this
// node's name, or no label". It can only exclude the values of other nodes, and those must then be
// few. The labels therefore spell a hash of the node's name, with one digit in each.
//
// Of a cluster's other nodes, one in 32,768 has the same hash. That costs a few more watch events.
const (
	nodeHashPrefix = "holdfast.dev/node-hash-"
	nodeHashLength = 3
	nodeHashDigits = "0123456789abcdefghijklmnopqrstuv"
)

// LabelledSelector selects the PVs that have the [NodeLabels] of any node.
const LabelledSelector = nodeHashPrefix + "1"

// NodeLabels returns the labels that hide a PV from the provisioners of other nodes.
func NodeLabels(node string) map[string]string {
	hash := sha256.Sum256([]byte(node))
	labels := map[string]string{}
	for i := range nodeHashLength {
		digit := nodeHashDigits[int(hash[i])%len(nodeHashDigits)]
		labels[fmt.Sprint(nodeHashPrefix, i+1)] = string(digit)
	}
	return labels
}

// NodeSelector returns the label selector of all PVs that are not [Hidden] from a node.
func NodeSelector(node string) string {
	labels := NodeLabels(node)
	var requirements []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		others := strings.Split(strings.Replace(nodeHashDigits, labels[key], "", 1), "")
		requirements = append(requirements, fmt.Sprintf("%s notin (%s)", key, strings.Join(others, ",")))
	}
	return strings.Join(requirements, ",")
}

// Hidden reports whether pv has the labels of another node than the given one.
func Hidden(pv *v1.PersistentVolume, node string) bool {
	for key, own := range NodeLabels(node) {
		value := pv.Labels[key]
		isDigit := len(value) == 1 && strings.Contains(nodeHashDigits, value)
		if isDigit && value != own {
			return true
		}
	}
	return false
}

// Mislabelled reports whether pv has labels of node although its storage is [Elsewhere], as a copy
// of one of the node's PVs does. The PVs of another node with the same hash are not mislabelled.
func Mislabelled(pv *v1.PersistentVolume, node *v1.Node) bool {
	if !HasPath(pv) {
		return false
	}
	own := NodeLabels(node.Name)
	labelled := false
	for key, value := range own {
		labelled = labelled || pv.Labels[key] == value
	}
	if !labelled || Hidden(pv, node.Name) || !Elsewhere(pv, node) {
		return false
	}
	sameHash := func(name string) bool { return name != node.Name && maps.Equal(NodeLabels(name), own) }
	return !slices.ContainsFunc(PossibleNodeNames(pv), sameHash)
}

var trailingUID = regexp.MustCompile(`-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// CreatorNames returns the names that the Node which created pv may have. There are two, because the
// name in [AnnProvisionedBy] may be followed by a UID.
func CreatorNames(pv *v1.PersistentVolume) []string {
	creator, ok := strings.CutPrefix(pv.Annotations[AnnProvisionedBy], provisionerPrefix)
	if !ok {
		return nil
	}
	return []string{trailingUID.ReplaceAllString(creator, ""), creator}
}

// PossibleNodeNames returns the names that the affinity and the creator of pv suggest for its node.
func PossibleNodeNames(pv *v1.PersistentVolume) []string {
	names := CreatorNames(pv)
	for _, term := range nodeTerms(pv) {
		for _, requirement := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			names = append(names, requirement.Values...)
		}
	}
	return names
}
