package clusterexport

import (
	"regexp"
	"testing"
)

// TestClaimLimitsComeLast exports a claim that is larger than its LimitRange allows, and whose owner
// is restored after the workloads.
func TestClaimLimitsComeLast(t *testing.T) {
	plan := planOf(t, sourceOf(t, documents(
		`apiVersion: v1, kind: LimitRange, metadata: {name: limits, namespace: shop},
  spec: {limits: [{type: Container, default: {cpu: "1"}}, {type: PersistentVolumeClaim, max: {storage: 1Gi}}]}`,
		`apiVersion: v1, kind: PersistentVolume, metadata: {name: data}, spec: {local: {path: /data}}`,
		`apiVersion: v1, kind: PersistentVolumeClaim, spec: {volumeName: data, resources: {requests: {storage: 5Gi}}},
  metadata: {name: large, namespace: shop, ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: db}]}`,
		`apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: pending, namespace: shop}`,
		`apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: shop}`,
	)))

	var limits [][]any
	for _, obj := range exported(t, plan) {
		if kindOf(obj) != kindLimitRange {
			continue
		}
		var types []any
		for _, limit := range items(obj, "spec", "limits") {
			types = append(types, limit["type"])
		}
		limits = append(limits, types)
	}
	equal(t, "limits", limits, [][]any{{"Container"}, {"Container", "PersistentVolumeClaim"}})

	steps := regexp.MustCompile(`(?m)^(apply \S+|kubectl (patch|wait) .*?/\w+)`).FindAllString(string(plan.script()), -1)
	equal(t, "steps", steps, []string{
		"apply 3-volumes.yaml",
		"apply 5-workloads.yaml",
		"kubectl patch PersistentVolumeClaim.v1./large",
		"kubectl wait '--for=jsonpath={.status.phase}=Bound' --timeout=2m PersistentVolumeClaim.v1./large",
		"apply 8-claim-limits.yaml",
	})
}
