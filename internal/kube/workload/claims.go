package workload

import (
	"strings"

	v1 "k8s.io/api/core/v1"
)

// ClaimName returns the name of the PersistentVolumeClaim behind a volume of a pod, or "". The claim of a
// generic ephemeral volume is named after the pod.
func ClaimName(pod *v1.Pod, v *v1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil && pod.Name != "":
		return pod.Name + "-" + v.Name
	default:
		return ""
	}
}

// Claims returns the names of a pod's claims, each once, in the order of its volumes.
func Claims(pod *v1.Pod) []string {
	var names []string
	seen := map[string]bool{}
	for i := range pod.Spec.Volumes {
		name := ClaimName(pod, &pod.Spec.Volumes[i])
		if name != "" && !seen[name] {
			seen[name] = true
			names = append(names, name)
		}
	}
	return names
}

// PersistentClaims is like [Claims], without the claims of ephemeral volumes, which are deleted with their pod.
func PersistentClaims(spec *v1.PodSpec) []string {
	return Claims(&v1.Pod{Spec: v1.PodSpec{Volumes: spec.Volumes}})
}

// IsClaimOfTemplate reports whether a claim has a name that a StatefulSet derives from one of its claim templates.
func IsClaimOfTemplate(claim, template, set string) bool {
	ordinal, ok := strings.CutPrefix(claim, template+"-"+set+"-")
	return ok && ordinal != "" && strings.Trim(ordinal, "0123456789") == ""
}
