package binder

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/component-helpers/resource"
	podsecurity "k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// maxHolders is how many workloads the description of a shortage names.
const maxHolders = 3

// A holder is a pod's workload, with what the pod requests.
type holder struct {
	key      workload.Key
	requests corev1.ResourceList
}

// shortages returns, for each resource that is insufficient for a pod, the numbers and who has the rest.
func shortages(pod *corev1.Pod, snap *snapshot, reasons unschedulable.Reasons) string {
	// A limited user can read the pod's status, and must not learn the workloads of other namespaces from it.
	level := snap.namespaces[pod.Namespace][podsecurity.EnforceLevelLabel]
	isLimited := level != "" && level != string(podsecurity.LevelPrivileged)
	mayName := func(key workload.Key) bool { return !isLimited || key.Namespace == pod.Namespace }

	requests := resource.PodRequests(pod, resource.PodResourcesOptions{})
	var others []holder
	for _, other := range slices.Concat(snap.pods, snap.nominated, snap.vacanciesAgainst(pod)) {
		others = append(others, holder{workload.Of(other), resource.PodRequests(other, resource.PodResourcesOptions{UseStatusResources: true})})
	}

	var all []string
	for _, r := range reasons {
		if name := corev1.ResourceName(r.Subject); r.Cause == unschedulable.Insufficient {
			all = append(all, shortage(name, requests[name], others, snap.node, mayName))
		}
	}
	return strings.Join(all, "; ")
}

func shortage(name corev1.ResourceName, requested apiresource.Quantity, others []holder, node *corev1.Node, mayName func(workload.Key) bool) string {
	total := node.Status.Allocatable[name]
	free := total.DeepCopy()
	held := map[workload.Key]*apiresource.Quantity{}
	for _, other := range others {
		if amount := other.requests[name]; !amount.IsZero() {
			held[other.key] = cmp.Or(held[other.key], &apiresource.Quantity{})
			held[other.key].Add(amount)
			free.Sub(amount)
		}
	}
	if free.Sign() < 0 {
		free.Set(0)
	}

	clauses := []string{fmt.Sprintf("%s: %s requested, %s of %s free", name, &requested, &free, &total)}
	holders := slices.SortedFunc(maps.Keys(held), func(a, b workload.Key) int {
		return cmp.Or(held[b].Cmp(*held[a]), cmp.Compare(a.String(), b.String()))
	})
	var rest apiresource.Quantity
	for _, key := range holders {
		if named := len(clauses) - 1; named < maxHolders && mayName(key) {
			clauses = append(clauses, fmt.Sprintf("%s has %s", key, held[key]))
		} else {
			rest.Add(*held[key])
		}
	}
	if !rest.IsZero() {
		clauses = append(clauses, fmt.Sprintf("other workloads have %s", &rest))
	}
	return strings.Join(clauses, ", ")
}
