package helmchart

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"
)

// repeatsInstallation reports whether the step repeats a failed or interrupted installation of the same version.
func (o *operation) repeatsInstallation() bool {
	if o.step != stepInstall {
		return false
	}
	return o.isRepeating || o.history.last().digest == o.values.digest
}

// patchSecret forwards a patch of a Secret without overwriting the passwords that the release's data depends
// on. Each rendering of a chart has new random passwords, but the pods of an earlier installation may have
// initialized their claims with the old passwords. There are two rules:
//
//   - A repeated installation has no edit to apply. It retains every value, except the values that
//     are known not to be random. So it is safe even if the chart cannot be rendered in advance.
//   - Any other installation may carry an edit. It retains only the values that are known to be random,
//     so it never undoes the edit.
func (g *guard) patchSecret(req *http.Request, t target, body []byte) (*http.Response, error) {
	name := types.NamespacedName{Namespace: t.namespace, Name: t.name}
	if !g.retainsPasswords {
		return g.sendRetaining(req, body, g.generated[name])
	}

	secret, err := g.cluster.Client.CoreV1().Secrets(t.namespace).Get(req.Context(), t.name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return g.send(req, body)
	}
	if err != nil {
		return nil, err
	}
	for key := range g.chosen[name] {
		delete(secret.Data, key)
	}
	return g.sendRetaining(req, body, secret.Data)
}

// sendRetaining forwards a patch of a Secret, with the given values in place of the patch's own.
func (g *guard) sendRetaining(req *http.Request, body []byte, values map[string][]byte) (*http.Response, error) {
	if len(values) == 0 {
		return g.send(req, body)
	}

	var patch map[string]any
	if yaml.Unmarshal(body, &patch) != nil {
		return g.send(req, body)
	}
	retainValues(patch, values)
	body, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}
	return g.send(req, body)
}

// retainValues changes a patch of a Secret so that it overwrites no existing value. It leaves the patch of a
// certificate unchanged, because the chart renders the matching CA into other objects, such as webhooks.
func retainValues(patch map[string]any, existing map[string][]byte) {
	if hasCertificate(existing) {
		return
	}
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

func hasCertificate(data map[string][]byte) bool {
	for _, value := range data {
		if bytes.Contains(value, []byte("-----BEGIN CERTIFICATE-----")) {
			return true
		}
	}
	return false
}
