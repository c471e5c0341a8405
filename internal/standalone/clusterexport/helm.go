package clusterexport

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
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
	labels := secret.GetLabels()
	release := fmt.Sprintf("Helm release %s/%s", secret.GetNamespace(), labels["name"])
	if status := labels["status"]; strings.HasPrefix(status, "pending-") || status == "uninstalling" {
		p.noteText(topicBusyRelease, release+": "+status)
	}
	p.noteText(topicRelease, release)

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

// withClientSideApply edits a stored revision, which is JSON, compressed with gzip, in base64.
func withClientSideApply(stored []byte) ([]byte, error) {
	const key = "apply_method"
	compressed, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(stored)))
	if err != nil {
		return nil, err
	}
	var revision map[string]json.RawMessage
	if err := json.NewDecoder(compressed).Decode(&revision); err != nil {
		return nil, err
	}
	if string(revision[key]) != `"ssa"` {
		return stored, nil
	}
	revision[key] = json.RawMessage(`"csa"`)

	var out bytes.Buffer
	text := base64.NewEncoder(base64.StdEncoding, &out)
	compressor, err := gzip.NewWriterLevel(text, gzip.BestCompression) // Helm uses this level too, so the revision fits a Secret.
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(compressor).Encode(revision); err != nil {
		return nil, err
	}
	if err := compressor.Close(); err != nil {
		return nil, err
	}
	if err := text.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}
