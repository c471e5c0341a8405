package desired

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// changes collects the effect of one delivery on one source.
type changes struct {
	source *source
	first  bool // the delivery is the source's first full set
	added  Op   // the operation for new pods: OpAdd or OpRestore
	byOp   [OpSet][]orderedPod
}

// An orderedPod is a pod with its position in the source's set.
type orderedPod struct {
	order int
	pod   *corev1.Pod
}

// note records that op applies to the stored pod of e.
func (c *changes) note(op Op, e *entry) {
	c.byOp[op] = append(c.byOp[op], orderedPod{e.order, e.stored})
}

func (c *changes) has(ops ...Op) bool {
	return slices.ContainsFunc(ops, func(op Op) bool { return len(c.byOp[op]) > 0 })
}

// append appends the updates for ops. Removed pods are sorted by name, all others by their position
// in the set.
func (c *changes) append(updates []Update, ops ...Op) []Update {
	// A first set that yields none of these updates is announced by an ADD without pods; see [Update].
	announce := c.first && !c.has(OpAdd, OpUpdate, OpDelete)
	for _, op := range ops {
		if list := c.byOp[op]; len(list) > 0 {
			updates = append(updates, Update{op, c.source.name, sorted(list, op == OpRemove)})
		} else if op == OpAdd && announce {
			updates = append(updates, Update{Op: op, Source: c.source.name})
		}
	}
	return updates
}

// sorted returns the pods of list, sorted by name or by their position in the set.
func sorted(list []orderedPod, sortByName bool) []*corev1.Pod {
	compare := func(a, b orderedPod) int { return cmp.Compare(a.order, b.order) }
	if sortByName {
		compare = func(a, b orderedPod) int { return byName(a.pod, b.pod) }
	}
	if !slices.IsSortedFunc(list, compare) {
		slices.SortStableFunc(list, compare)
	}
	pods := make([]*corev1.Pod, len(list))
	for i, p := range list {
		pods[i] = p.pod
	}
	return pods
}

func byName(a, b *corev1.Pod) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID))
}
