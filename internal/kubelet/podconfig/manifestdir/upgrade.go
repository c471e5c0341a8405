package manifestdir

import (
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// On a cluster's node, Holdfast 0.8.0 rejected some manifests that are valid now, and kept their last valid version.
// An upgrade must replace no pod, so such a file stays rejected until it is edited again.

// rejectedFiles maps the names of those files to the SHA-256 of their content, or to notRead.
type rejectedFiles map[string]string

// notRead marks a file that has not been read since the upgrade, and may turn out to be valid.
const notRead = ""

// rejected returns the files that stay rejected. Holdfast 0.8.0 did not record them, so in its state file every file
// that keeps a document active is a candidate.
func (s stateFile) rejected() rejectedFiles {
	if s.Rejected != nil {
		return s.Rejected
	}
	files := rejectedFiles{}
	for _, d := range s.Documents {
		files[d.File] = notRead
	}
	for _, f := range s.Invalid {
		files[f.File] = notRead
	}
	return files
}

// keepRejected returns the file as Holdfast 0.8.0 read it if the file stays rejected, and current otherwise.
func (s *scanner) keepRejected(name string, data []byte, current file) file {
	recorded, ok := s.rejected[name]
	if !ok {
		return current
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(data))
	edited := recorded != notRead && recorded != sum
	former := s.checked(parseAs080(name, data, s.clusterNode), data)
	if edited || len(former.documents) == len(current.documents) {
		delete(s.rejected, name)
		return current
	}

	s.rejected[name] = sum
	former.problems = append(former.problems, manifest.Problem{
		File: name, Reason: manifest.ReasonRejected, Severity: health.Warning,
		Message: "an earlier release rejected this version of the file, and the upgrade does not apply it",
		Hint:    "to apply it and replace the pod, edit the file again, for example by adding a blank line",
	})
	return former
}

// parseAs080 parses a file strictly, and rejects another node's name and a pull secret without a name.
func parseAs080(name string, data []byte, node string) manifest.Result {
	parsed := manifest.New().Parse(name, data)
	r := manifest.Result{Problems: parsed.Problems}
	for _, d := range parsed.Documents {
		pod, isPod := d.Object.(*corev1.Pod)
		switch {
		case isPod && pod.Spec.NodeName != "" && pod.Spec.NodeName != node:
			r.Problems = append(r.Problems, d.Problem(manifest.ReasonRejected, "spec.nodeName",
				fmt.Sprintf("static pods here run on node %s, not on %s", node, pod.Spec.NodeName), "remove the field"))
		case isPod && len(pod.Spec.ImagePullSecrets) > 0:
			r.Problems = append(r.Problems, d.Problem(manifest.ReasonRejected, "spec.imagePullSecrets",
				"static pods may not reference secrets", "remove the field"))
		default:
			r.Documents = append(r.Documents, d)
		}
	}
	return r
}
