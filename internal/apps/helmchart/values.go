package helmchart

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// values are the values files of a chart, in order of increasing precedence.
type values struct {
	files [][]byte
	// fromSecrets are those of the files that come from Secrets.
	fromSecrets [][]byte
	// secrets are the Secrets that fromSecrets were read from.
	secrets []loadedSecret
	// digest changes with everything that must cause an upgrade.
	digest string
}

// A loadedSecret is an entry of valuesSecrets, with the content that was read.
type loadedSecret struct {
	valuesSecret
	// data is nil if an optional Secret is missing.
	data map[string][]byte
}

// identity returns the parts of a HelmChart and its HelmChartConfig whose change causes an upgrade.
// Their encoding must stay the same, or the next version of Holdfast upgrades every release.
func (c *chart) identity() []any {
	return []any{c.spec, c.config, c.doc.Meta().GetAnnotations()[rollout.RetryAnnotation], c.waits()}
}

// NeedsUpgrade reports whether an edit of a HelmChart upgrades its release.
func NeedsUpgrade(before, after manifest.Document) bool {
	return !reflect.DeepEqual(newChart(before).identity(), newChart(after).identity())
}

// loadValues returns the values of the operation's chart, with the pin of its goal.
func (o *operation) loadValues(ctx context.Context) (values, error) {
	v, err := o.chart.loadValues(func(name string) (*corev1.Secret, error) { return o.secret(ctx, name) })
	_, pin := SplitPin(o.goal.Digest)
	v.digest = WithPin(v.digest, pin)
	return v, err
}

// A secretGetter returns a Secret in the namespace of a HelmChart.
type secretGetter func(name string) (*corev1.Secret, error)

// loadValues collects the values of a chart from its documents and Secrets.
func (c *chart) loadValues(getSecret secretGetter) (values, error) {
	var v values
	identity := c.identity()
	for _, spec := range []configSpec{c.spec.configSpec, c.config} {
		structured, err := json.Marshal(spec.Values)
		if err != nil {
			return values{}, err
		}
		v.files = append(v.files, []byte(spec.ValuesContent), structured)
		for _, ref := range spec.ValuesSecrets {
			if len(ref.Keys) == 0 {
				continue
			}
			data, files, err := loadValuesSecret(getSecret, c.namespace(), ref)
			if err != nil {
				return values{}, err
			}
			v.files = append(v.files, files...)
			v.fromSecrets = append(v.fromSecrets, files...)
			v.secrets = append(v.secrets, loadedSecret{ref, data})
			if !ref.IgnoreUpdates {
				identity = append(identity, files)
			}
		}
	}

	var err error
	v.digest, err = digestOf(identity...)
	return v, err
}

// loadValuesSecret returns the content of a Secret, and the values of its listed keys. As in k3s, IgnoreUpdates also
// makes the Secret and its keys optional.
func loadValuesSecret(getSecret secretGetter, namespace string, ref valuesSecret) (map[string][]byte, [][]byte, error) {
	const field = "spec.valuesSecrets"
	secret, err := getSecret(ref.Name)
	if apierrors.IsNotFound(err) && ref.IgnoreUpdates {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, referenceError(field, "Secret", namespace, ref.Name, err)
	}

	var files [][]byte
	for _, key := range ref.Keys {
		data, ok := secret.Data[key]
		if !ok && !ref.IgnoreUpdates {
			return nil, nil, missingKeyError(field, namespace, ref.Name, key)
		}
		if err := checkValues(data); err != nil {
			return nil, nil, &fieldError{field: field, message: fmt.Sprintf("key %q of Secret %s/%s: %v", key, namespace, ref.Name, err), hint: "fix the Secret"}
		}
		files = append(files, data)
	}
	return secret.Data, files, nil
}

// checkValuesSecrets returns an error if the loaded values differ from a Secret among the documents. Values direct
// what Helm does as an administrator, and whoever may edit the HelmChart's namespace can overwrite that Secret until
// the applier restores it.
func (o *operation) checkValuesSecrets(docs []manifest.Document) error {
	for _, loaded := range o.values.secrets {
		d, isDefined := rollout.Find(docs, manifest.Key{Kind: "Secret", Namespace: o.chart.namespace(), Name: loaded.Name})
		if !isDefined {
			continue
		}
		secret, err := o.cfg.Applier.Secret(d)
		if err != nil {
			continue // The applier reports a Secret that cannot be decrypted, and the applied version stays in use.
		}

		written := rollout.DataOf(secret)
		for _, key := range loaded.Keys {
			// An empty value is a placeholder, which the applier leaves to other clients.
			if len(written[key]) > 0 && !bytes.Equal(written[key], loaded.data[key]) {
				return &fieldError{
					field:   "spec.valuesSecrets",
					message: fmt.Sprintf("key %q of %s does not have the value in its file", key, d.Key),
					hint:    "the node applies that file again, and then goes on; if this lasts, stop the client that changes the Secret",
					missing: true,
				}
			}
		}
	}
	return nil
}

// digestOf returns a digest that is short enough for a label.
func digestOf(parts ...any) (string, error) {
	data, err := json.Marshal(parts)
	sum := sha256.Sum256(data)
	return fmt.Sprintf("%x", sum[:16]), err
}

var (
	// typedValue matches a string that Helm's --set turns into a boolean or null.
	typedValue = regexp.MustCompile(`^(?i:true|false|null)$`)
	// escaped matches a backslash and the character after it.
	escaped = regexp.MustCompile(`(?s)\\(.?)`)
	// listValue matches a string such as {a,b}, which Helm's --set turns into a list.
	listValue = regexp.MustCompile(`^\{[^":{}]*\}$`)
)

// valueFlags writes the values into the workspace, and returns Helm's flags for them.
// Strings go into files too, because any user can read a command line. The exceptions are the strings
// that Helm must parse: booleans, null and lists.
func (w *workspace) valueFlags(v values, set map[string]any) []string {
	var flags []string
	for _, file := range v.files {
		flags = append(flags, "--values="+w.write(file))
	}

	for _, key := range slices.Sorted(maps.Keys(set)) {
		text, isString := set[key].(string)
		switch {
		case set[key] == nil:
			flags = append(flags, "--set="+key+"=null")
		case !isString, typedValue.MatchString(text):
			flags = append(flags, fmt.Sprintf("--set=%s=%v", key, set[key]))
		case listValue.MatchString(text):
			flags = append(flags, "--set-string="+key+"="+text)
		default:
			flags = append(flags, "--set-file="+key+"="+w.write([]byte(unescape(text))))
		}
	}
	return flags
}

// unescape returns a string of spec.set as k3s passes it to a chart. A backslash escapes the character
// after it. A comma may be escaped, but need not be.
func unescape(text string) string { return escaped.ReplaceAllString(text, "$1") }
