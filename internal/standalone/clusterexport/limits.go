package clusterexport

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// splitClaimLimits returns the entries by which an object is applied. That is e itself, except for a
// LimitRange that limits claims. Such a LimitRange is applied twice. Before the workloads, whose pods need
// its defaults, it is applied without the limits of claims. At the very end it is applied as a whole.
//
// A claim may be older than the LimitRange and violate it. The API server then rejects every update
// of that claim, including its binding and the restoration of its owners.
func splitClaimLimits(e entry) []entry {
	if kindOf(e.exported) != kindLimitRange {
		return []entry{e}
	}
	limits := items(e.exported, "spec", "limits")
	var podLimits []any
	for _, limit := range limits {
		if limit["type"] != string(corev1.LimitTypePersistentVolumeClaim) {
			podLimits = append(podLimits, limit)
		}
	}
	if len(podLimits) == len(limits) {
		return []entry{e}
	}

	whole := e
	whole.stage = stageClaimLimits
	if len(podLimits) == 0 {
		return []entry{whole}
	}
	e.exported = e.exported.DeepCopy()
	e.exported.Object["spec"] = map[string]any{"limits": podLimits}
	return []entry{e, whole}
}

// claimsToAwait returns the claims that must be bound before the limits of claims apply: those in a
// limited namespace whose volume is exported too.
func claimsToAwait(entries []entry) []*object {
	limited := sets.New[string]()
	volumes := sets.New[string]()
	for _, e := range entries {
		if e.stage == stageClaimLimits {
			limited.Insert(e.exported.GetNamespace())
		}
		if kindOf(e.exported) == kindVolume {
			volumes.Insert(e.exported.GetName())
		}
	}
	var claims []*object
	for _, e := range entries {
		obj := e.exported
		hasVolume := kindOf(obj) == kindClaim && volumes.Has(field(obj, "spec", "volumeName"))
		if hasVolume && limited.Has(obj.GetNamespace()) {
			claims = append(claims, obj)
		}
	}
	return claims
}
