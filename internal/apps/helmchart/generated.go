package helmchart

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"regexp"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
)

var (
	// valueWord matches one word of a URL or a configuration file. A password may be such a word.
	valueWord = regexp.MustCompile(`[^\s:@=,;"']+`)
	// saltedHash matches a bcrypt hash, which differs in each rendering even if its password is in the values.
	saltedHash = regexp.MustCompile(`\$2[aby]\$\d\d\$`)
)

// secretValues maps the name of a Secret to its values, by key.
type secretValues map[types.NamespacedName]map[string][]byte

// classifySecrets renders the chart twice, to distinguish the random values of its Secrets from the values
// that the owner has chosen. The data in the release's claims may depend on the random values.
// [guard.patchSecret] uses the result.
func (o *operation) classifySecrets(ctx context.Context, args []string) error {
	deletion, err := o.deletion(ctx)
	if err != nil || len(deletion.Claims) == 0 {
		return err
	}

	var renderings [2]secretValues
	for i := range renderings {
		renderings[i], err = o.renderSecrets(ctx, args)
		if err != nil {
			// Unlike an installation, a dry run fails on a custom resource whose CRD is still in crds/.
			o.cfg.Log.Warn("cannot find the generated passwords of a chart", "name", o.release.String(), "err", err)
			return ctx.Err()
		}
	}

	if o.repeatsInstallation() {
		o.chosen = chosenValues(renderings[0], renderings[1])
		return nil
	}

	existing := secretValues{}
	for name := range renderings[0] {
		secret, err := o.core.Secrets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return fmt.Errorf("get Secret %s: %w", name, err)
		}
		existing[name] = secret.Data
	}
	o.generated = generatedValues(existing, renderings[0], renderings[1])
	return nil
}

// chosenValues returns the values that are the same in two renderings of a chart.
func chosenValues(first, second secretValues) secretValues {
	chosen := secretValues{}
	for name, data := range first {
		chosen[name] = maps.Clone(data)
		maps.DeleteFunc(chosen[name], func(key string, value []byte) bool { return !bytes.Equal(value, second[name][key]) })
	}
	return chosen
}

// renderSecrets returns the Secrets that an installation would create, other than hooks.
func (o *operation) renderSecrets(ctx context.Context, args []string) (secretValues, error) {
	c, err := o.render(ctx, args)
	if err != nil {
		return nil, err
	}
	objects, err := c.objects(o.release.Namespace)
	if err != nil {
		return nil, err
	}
	secrets := secretValues{}
	for _, obj := range objects {
		if obj.GetAPIVersion() == "v1" && obj.GetKind() == "Secret" {
			secrets[types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}] = dataOf(obj)
		}
	}
	return secrets, nil
}

// dataOf returns the values of a rendered Secret. It skips invalid values, which the API will reject.
func dataOf(secret *unstructured.Unstructured) map[string][]byte {
	values := map[string][]byte{}
	data, _ := secret.Object["data"].(map[string]any)
	for key, value := range data {
		text, _ := value.(string)
		if decoded, err := base64.StdEncoding.DecodeString(text); err == nil {
			values[key] = decoded
		}
	}
	stringData, _ := secret.Object["stringData"].(map[string]any)
	for key, value := range stringData {
		if text, isString := value.(string); isString {
			values[key] = []byte(text)
		}
	}
	return values
}

// generatedValues returns the existing values of the keys that are random, which means that they differ
// between two renderings of a chart.
//
// If retaining one of these values might undo an edit, generatedValues returns no values at all. Several
// values may contain the same password, so they must all be retained or all be replaced.
func generatedValues(existing, first, second secretValues) secretValues {
	generated := secretValues{}
	for name, data := range existing {
		if hasCertificate(data) {
			continue
		}
		for key, value := range data {
			a := first[name][key]
			b := second[name][key]
			if len(value) == 0 || bytes.Equal(a, b) {
				continue
			}
			if saltedHash.Match(a) || !matchesRenderings(value, a, b) {
				return nil
			}
			if generated[name] == nil {
				generated[name] = map[string][]byte{}
			}
			generated[name][key] = value
		}
	}
	return generated
}

// matchesRenderings reports whether an existing value differs from the renderings a and b only in their
// random words. The words that a and b have in common must be at the same positions in the value.
func matchesRenderings(value, a, b []byte) bool {
	words := valueWord.FindAllString(string(value), -1)
	wordsA := valueWord.FindAllString(string(a), -1)
	wordsB := valueWord.FindAllString(string(b), -1)
	if len(wordsA) != len(wordsB) {
		// The random characters include separators, so the words cannot be aligned.
		lacksCommonWord := slices.ContainsFunc(wordsA, func(word string) bool {
			return slices.Contains(wordsB, word) && !slices.Contains(words, word)
		})
		return len(value) == len(a) && !lacksCommonWord
	}

	for i, word := range wordsA {
		if word != wordsB[i] {
			continue
		}
		if len(words) != len(wordsA) || words[i] != word {
			return false
		}
	}
	return true
}
