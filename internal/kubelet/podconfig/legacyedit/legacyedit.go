// Package legacyedit keeps an upgrade from applying the edits of static pods that an earlier release has rejected.
//
// On a cluster's node, Holdfast 0.8.0 rejected some manifests that are valid now, and kept their last valid version.
// An upgrade must replace no pod, so such a source, which is a file or a URL's response, stays rejected until it is
// edited again.
package legacyedit

import (
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Rejected maps the names of the sources that stay rejected to the SHA-256 of their content. A cluster's node saves it
// even if it is empty, because its absence identifies a state file of Holdfast 0.8.0 or older.
type Rejected map[string]string

// notRead marks a source that has not been read since the upgrade, and may turn out to be valid.
const notRead = ""

// Suspect adds a source that kept a document active under Holdfast 0.8.0, which did not record what it had rejected.
func (r Rejected) Suspect(name string) { r[name] = notRead }

// A Source is the present content of a file or a response.
type Source struct {
	Name string
	Data []byte
	// Parsed is what the present parser returns for Data.
	Parsed manifest.Result
	// Check, if set, returns further problems of a parsed document.
	Check func(d manifest.Document) []manifest.Problem
}

// Filter returns a source as Holdfast 0.8.0 parsed it on the node, with a warning, if the source stays rejected.
// Otherwise it forgets the source, and returns s.Parsed.
func (r Rejected) Filter(s Source, node string) manifest.Result {
	recorded, ok := r[s.Name]
	if !ok {
		return s.Parsed
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(s.Data))
	edited := recorded != notRead && recorded != sum
	former := parseAs080(s.Name, s.Data, node)
	if edited || s.countValid(former) == s.countValid(s.Parsed) {
		delete(r, s.Name)
		return s.Parsed
	}

	r[s.Name] = sum
	former.Problems = append(former.Problems, manifest.Problem{
		File: s.Name, Reason: manifest.ReasonRejected, Severity: health.Warning,
		Message: "an earlier release rejected this version of the file, and the upgrade does not apply it",
		Hint:    "to apply it and replace the pod, edit the file again, for example by adding a blank line",
	})
	return former
}

// countValid returns the number of documents that pass the check.
func (s Source) countValid(r manifest.Result) int {
	n := 0
	for _, d := range r.Documents {
		if s.Check == nil || len(s.Check(d)) == 0 {
			n++
		}
	}
	return n
}

// parseAs080 parses a source strictly, and rejects another node's name and a pull secret without a name.
func parseAs080(name string, data []byte, node string) manifest.Result {
	parsed := manifest.New().ParseResponse(name, data)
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
