package helmchart

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// Each rendering of a chart has new random passwords, but a database keeps the password of its first start.
// So a value that a chart has generated in a Secret is retained by later installations and upgrades.
//
// The guard puts the retained values into Helm's patches, and into the revision that Helm stores. A rollback,
// or the return of a deleted Secret, therefore needs no rule of its own.

func (g *guard) updateRevision(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	return g.sendRevision(req, body)
}

// sendRevision forwards the Secret of a revision. The command's own revision gets the retained passwords, and a
// label that has the status of its content.
func (g *guard) sendRevision(req *http.Request, body []byte) (*http.Response, error) {
	obj, _, _ := scheme.Codecs.UniversalDeserializer().Decode(body, nil, nil) // the API reports an invalid body
	secret, ok := obj.(*corev1.Secret)
	if !ok || secret.Name != g.revisionName() {
		return g.send(req, body)
	}

	// An interrupted Helm records the failure while its work continues, and may read the status twice with different
	// results. The node would then see a deployed release in the label, and Helm a failed one in the content.
	var release struct{ Info struct{ Status string } }
	if helmrecord.Decode(secret.Data["release"], &release) == nil && release.Info.Status != "" {
		metav1.SetMetaDataLabel(&secret.ObjectMeta, "status", release.Info.Status)
	}

	if len(g.passwords) > 0 {
		var err error
		secret.Data["release"], err = g.passwords.insertInRelease(secret.Data["release"], g.deletion.Release.Namespace)
		if err != nil {
			return nil, fmt.Errorf("record the passwords of revision %d: %w", g.revision, err)
		}
	}
	req = req.Clone(req.Context())
	req.Header.Set("Content-Type", runtime.ContentTypeJSON)
	return g.sendJSON(req, secret)
}

// insertInRelease is insertInManifest for a revision in Helm's encoding.
func (v secretValues) insertInRelease(data []byte, namespace string) ([]byte, error) {
	var release map[string]any
	err := helmrecord.Decode(data, &release)
	if err != nil {
		return nil, err
	}

	rendered, _ := release["manifest"].(string)
	release["manifest"], err = v.insertInManifest(rendered, namespace)
	if err != nil {
		return nil, err
	}
	return helmrecord.Encode(release)
}

// insertInManifest returns the manifest of a revision with the values in place of those that the chart has
// rendered. It leaves the text of all other objects unchanged.
func (v secretValues) insertInManifest(rendered, namespace string) (string, error) {
	const separator = "\n---\n"
	documents := strings.Split(rendered, separator)
	for i, text := range documents {
		var document unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(strings.TrimSuffix(text, "\n")+"\n"), &document.Object); err != nil {
			return "", errors.New("the manifest is not valid YAML") // the parser's error may quote a secret
		}

		changed := false
		for _, obj := range itemsOf(document) {
			values := v[types.NamespacedName{Namespace: cmp.Or(obj.GetNamespace(), namespace), Name: obj.GetName()}]
			if isSecret(&obj) && len(values) > 0 {
				retainValues(obj.Object, values)
				changed = true
			}
		}
		if changed {
			encoded, err := json.Marshal(document.Object)
			if err != nil {
				return "", err
			}
			documents[i] = "# Holdfast has retained the generated values of this Secret.\n" + string(encoded)
		}
	}
	return strings.Join(documents, separator), nil
}

func isSecret(obj *unstructured.Unstructured) bool {
	return obj.GetAPIVersion() == "v1" && obj.GetKind() == "Secret"
}

// sendRetaining forwards a patch of a Secret, with the given values in place of the patch's own.
func (g *guard) sendRetaining(req *http.Request, body []byte, values map[string][]byte) (*http.Response, error) {
	var patch map[string]any
	if len(values) == 0 || yaml.Unmarshal(body, &patch) != nil {
		return g.send(req, body)
	}
	retainValues(patch, values)
	return g.sendJSON(req, patch)
}

// retainValues changes a Secret, or a patch of one, so that it overwrites no existing value.
func retainValues(patch map[string]any, existing map[string][]byte) {
	data, _ := patch["data"].(map[string]any)
	stringData, _ := patch["stringData"].(map[string]any)
	for key, value := range existing {
		if len(value) == 0 {
			continue
		}
		if data[key] != nil {
			data[key] = base64.StdEncoding.EncodeToString(value)
		}
		if stringData[key] != nil {
			stringData[key] = string(value)
		}
	}
}
