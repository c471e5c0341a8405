package helmchart

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"regexp"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
)

// secretsPath matches the requests for a Secret, or for a list of Secrets.
var secretsPath = regexp.MustCompile(`^/api/v1/(namespaces/[^/]+/)?secrets(/[^/]+)?$`)

// newMasker returns a masker that knows the secrets among the operation's inputs.
func (o *operation) newMasker() *helmerror.Masker {
	m := helmerror.NewMasker(o.release.Name, o.release.Namespace)
	for _, file := range o.values.files {
		m.AddValues(file)
	}
	for _, file := range o.values.fromSecrets {
		m.AddSecretValues(file)
	}
	if o.chart != nil {
		set, _ := json.Marshal(o.chart.spec.Set) // it has been decoded from JSON
		m.AddValues(set)
		m.AddURL(o.chart.spec.Chart)
		m.AddURL(o.chart.spec.Repo)
	}
	return m
}

// A secretRecorder is a transport that adds the Secrets which Helm reads or writes to a masker. Their values may be
// in no input of the operation, because a chart can generate passwords, or look them up.
type secretRecorder struct {
	next   http.RoundTripper
	masker *helmerror.Masker
}

func (s secretRecorder) RoundTrip(req *http.Request) (*http.Response, error) {
	if !secretsPath.MatchString(req.URL.Path) || req.URL.Query().Has("watch") {
		return s.next.RoundTrip(req)
	}

	if req.Body != nil {
		body, err := s.record(req.Body)
		if err != nil {
			return nil, err
		}
		req = req.Clone(req.Context())
		req.Body = body
	}

	resp, err := s.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.Body, err = s.record(resp.Body); err != nil {
		return nil, err
	}
	return resp, nil
}

// record reads and closes a body, and returns a copy.
func (s secretRecorder) record(body io.ReadCloser) (io.ReadCloser, error) {
	defer body.Close()
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}

	// Helm exchanges its own revisions as protobuf, which begins with this prefix.
	var content map[string]any
	if !bytes.HasPrefix(data, []byte("k8s\x00")) && yaml.Unmarshal(data, &content) == nil {
		addSecret(s.masker, content)
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// addSecret adds the values of a Secret, of a patch of a Secret, or of a list of Secrets. The Secret may be invalid.
func addSecret(m *helmerror.Masker, secret map[string]any) {
	if secret["type"] == "helm.sh/release.v1" {
		return
	}
	items, _ := secret["items"].([]any)
	for _, item := range items {
		if item, ok := item.(map[string]any); ok {
			addSecret(m, item)
		}
	}

	for _, field := range []string{"data", "stringData"} {
		written, _ := json.Marshal(secret[field]) // it has been decoded from JSON
		m.AddSecretValues(written)
	}
	data, _ := secret["data"].(map[string]any)
	for _, value := range data {
		encoded, _ := value.(string)
		if decoded, err := base64.StdEncoding.DecodeString(encoded); err == nil {
			m.Add(string(decoded))
		}
	}
}
