package clusterexport

import (
	"encoding/base64"
	"encoding/json"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// helmSecretType is the type of the Secret in which Helm stores a revision of a release.
const helmSecretType = "helm.sh/release.v1"

// convertRelease makes Helm upgrade a release with client-side apply.
//
// In the cluster, the fields of the release's objects belong to the field manager of apply.sh, so
// server-side apply would report a conflict for each field that an upgrade changes. apply.sh cannot use
// Helm's field manager instead: an upgrade would then remove every field that is not in the chart, such as
// a claim's volumeName or a key that an application has added to its Secret.
func (p *planner) convertRelease(secret *object) error {
	release := "Helm release " + releaseOf(secret)
	if status := secret.GetLabels()["status"]; strings.HasPrefix(status, "pending-") || status == "uninstalling" {
		p.noteText(topicBusyRelease, release+": "+status)
	}
	p.noteText(topicRelease, release)
	if helmrecord.IsUntrusted(secret) {
		p.noteText(topicUntrustedRelease, release)
	}

	stored, err := base64.StdEncoding.DecodeString(field(secret, "data", "release"))
	if err == nil {
		stored, err = withClientSideApply(stored)
	}
	if err != nil {
		p.note(topicDamagedRelease, secret, err.Error())
		return nil
	}
	return unstructured.SetNestedField(secret.Object, base64.StdEncoding.EncodeToString(stored), "data", "release")
}

// withClientSideApply edits a stored revision.
func withClientSideApply(stored []byte) ([]byte, error) {
	const key = "apply_method"
	var revision map[string]json.RawMessage
	if err := helmrecord.Decode(stored, &revision); err != nil {
		return nil, err
	}
	if string(revision[key]) != `"ssa"` {
		return stored, nil
	}
	revision[key] = json.RawMessage(`"csa"`)
	return helmrecord.Encode(revision)
}

// releaseOf returns the release of a revision's Secret, as NAMESPACE/NAME.
func releaseOf(secret *object) string {
	return secret.GetNamespace() + "/" + secret.GetLabels()["name"]
}
