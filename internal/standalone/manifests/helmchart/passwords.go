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

// patchPasswords passes a patch of a Secret on, with the values that the Secret already has. Each attempt
// renders new random passwords, but the pods of the first one may have initialized their claims.
func (g *guard) patchPasswords(req *http.Request, t target, body []byte) (*http.Response, error) {
	secret, err := g.cluster.Client.CoreV1().Secrets(t.namespace).Get(req.Context(), t.name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return g.send(req, body)
	}
	if err != nil {
		return nil, err
	}
	for key := range g.chosen[types.NamespacedName{Namespace: t.namespace, Name: t.name}] {
		delete(secret.Data, key)
	}
	return g.sendRetaining(req, body, secret.Data)
}

// sendRetaining passes a patch of a Secret on, with the given values in place of the patch's own.
func (g *guard) sendRetaining(req *http.Request, body []byte, values map[string][]byte) (*http.Response, error) {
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
