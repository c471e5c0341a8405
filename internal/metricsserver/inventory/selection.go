package inventory

import (
	"fmt"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
)

// SkipAnnotation excludes a node from scraping if its value is "true".
const SkipAnnotation = "metrics.holdfast.dev/skip"

// A Selection selects the nodes to scrape. The zero value selects all nodes without SkipAnnotation.
type Selection struct {
	Labels     labels.Selector
	Fields     fields.Selector // on metadata.name and spec.unschedulable, as in the API
	SkipTaints []string        // keys
}

// WhySkipped returns why a node is not selected, or "" if it is.
func (s Selection) WhySkipped(node *corev1.Node) string {
	tainted := slices.IndexFunc(node.Spec.Taints, func(t corev1.Taint) bool { return slices.Contains(s.SkipTaints, t.Key) })
	switch {
	case node.Annotations[SkipAnnotation] == "true":
		return "it has the annotation " + SkipAnnotation
	case s.Labels != nil && !s.Labels.Matches(labels.Set(node.Labels)):
		return fmt.Sprintf("it does not match --node-selector %q", s.Labels)
	case s.Fields != nil && !s.Fields.Matches(fields.Set{"metadata.name": node.Name, "spec.unschedulable": strconv.FormatBool(node.Spec.Unschedulable)}):
		return fmt.Sprintf("it does not match --node-field-selector %q", s.Fields)
	case tainted >= 0:
		return fmt.Sprintf("its taint %s is in --skip-node-taints", node.Spec.Taints[tainted].Key)
	}
	return ""
}
