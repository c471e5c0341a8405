package clusterexport

import (
	"testing"

	"k8s.io/pod-security-admission/api"
)

func TestPodSecurityLevelsAreExported(t *testing.T) {
	const hostRoot = `spec: {volumes: [{name: root, hostPath: {path: /}}]}`
	source := sourceOf(t, documents(
		`apiVersion: v1, kind: Namespace, metadata: {name: default}`,
		`apiVersion: v1, kind: Namespace, metadata: {name: kube-system}`,
		`apiVersion: v1, kind: Namespace, metadata: {name: logging, labels: {`+api.EnforceLevelLabel+`: privileged}}`,
		`apiVersion: v1, kind: Namespace, metadata: {name: tenant}`,
		`apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent, namespace: logging}, spec: {template: {`+hostRoot+`}}`,
		`apiVersion: apps/v1, kind: DaemonSet, metadata: {name: escape, namespace: tenant}, spec: {template: {`+hostRoot+`}}`,
		`apiVersion: v1, kind: Pod, metadata: {name: old, namespace: default}, spec: {restartPolicy: Always, hostPID: true}`,
		`apiVersion: v1, kind: ResourceQuota, metadata: {name: quota, namespace: tenant}`,
	))
	summary := func(plan *Plan) (lines []string) {
		for _, obj := range exported(t, plan) {
			lines = append(lines, obj.GetName()+"="+obj.GetLabels()[api.EnforceLevelLabel])
		}
		return lines
	}

	plan := planOf(t, source)
	equal(t, "objects without a default level", summary(plan), []string{"logging=privileged", "tenant=", "old=", "agent=", "escape=", "quota="})
	equal(t, "notes without a default level", notes(plan), nil)

	source.Config.Security.PodSecurity = "baseline"
	plan = planOf(t, source)
	equal(t, "objects", summary(plan), []string{"default=baseline", "logging=privileged", "tenant=baseline", "agent=", "escape=", "quota=", "old="})
	equal(t, "notes", notes(plan), []string{
		"PodSecurityLevel: Namespace default: baseline",
		"PodSecurityLevel: Namespace tenant: baseline",
		"RejectedPods: Pod default/old",
		"RejectedPods: DaemonSet tenant/escape",
	})
}
