package helmchart

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

var (
	// valueWord matches one word of a URL or a configuration file. A password may be such a word.
	valueWord = regexp.MustCompile(`[^\s:@=,;"']+`)
	// saltedHash matches a bcrypt hash, which differs in each rendering even if its password is in the values.
	saltedHash = regexp.MustCompile(`\$2[aby]\$\d\d\$`)
)

// secretValues maps the name of a Secret to its values, by key.
type secretValues map[types.NamespacedName]map[string][]byte

// A rendering is the result of one dry run.
type rendering struct {
	secrets secretValues // without hooks
	rest    []byte       // the text of all other objects
}

// generated contains the values of existing Secrets that a chart generates again in each rendering.
type generated struct {
	values secretValues
	// obstacle says why the values cannot be retained, or is "". Several values may contain the same password, so
	// they are all retained or all replaced.
	obstacle string
}

// findPasswords returns the values of existing Secrets that the Helm command with these arguments must retain.
func (o *operation) findPasswords(ctx context.Context, args []string) (secretValues, error) {
	owned, err := o.ownedSecrets(ctx)
	if err != nil {
		return nil, err
	}
	if len(owned) == 0 {
		if adopts, err := o.mayAdoptSecrets(ctx); err != nil || !adopts {
			return nil, err
		}
	}

	first, err := o.renderSecrets(ctx, args)
	if err != nil {
		return o.passwordsWithoutRendering(ctx, owned, err)
	}
	g, err := o.findGenerated(ctx, args, first)
	if err != nil {
		return nil, err
	}
	if g.obstacle != "" {
		o.cfg.Log.Warn("cannot keep the generated passwords of a chart; set them with valuesSecrets", "name", o.release.String(), "reason", g.obstacle)
		return nil, nil
	}
	return g.values, nil
}

// findGenerated compares a rendering of the Helm command with these arguments to a second one. A value is
// generated if it differs between the two.
func (o *operation) findGenerated(ctx context.Context, args []string, first rendering) (generated, error) {
	existing, err := o.readSecrets(ctx, slices.Collect(maps.Keys(first.secrets)))
	if err != nil {
		return generated{}, err
	}
	if len(existing.differing(existing, first.secrets)) == 0 {
		return generated{}, nil // most charts look their passwords up, or have them in their values
	}
	second, err := o.renderSecrets(ctx, args)
	if err != nil {
		return generated{}, err
	}

	g := generated{values: existing.differing(first.secrets, second.secrets)}
	switch {
	case first.copies(g.values):
		g.obstacle = "the chart also writes a password outside its existing Secrets"
	case !o.repeatsInstallation() && g.values.mayHideEdit(first.secrets, second.secrets):
		g.obstacle = "retaining a generated value could undo a part of the edit"
	}
	return g, nil
}

// checkPasswords returns an error if an upgrade would replace the generated passwords of a release that has
// data. next is the result of a dry run with these arguments.
func (o *operation) checkPasswords(ctx context.Context, args []string, next content) error {
	deletion, err := o.deletion(ctx)
	if err != nil || len(deletion.Claims) == 0 {
		return err
	}
	first, err := o.renderingOf(next)
	if err != nil {
		return err
	}
	g, err := o.findGenerated(ctx, args, first)
	if err != nil {
		return err
	}

	lost := g.lostPasswords()
	if len(lost) == 0 {
		return nil
	}
	return &fieldError{
		field: "spec",
		message: fmt.Sprintf("the edit would replace generated passwords that the release's data may need (%s), because %s",
			strings.Join(lost, "; "), g.obstacle),
		hint: "set the present passwords in the chart's values; to get new ones, add the annotation " +
			rollout.PreflightAnnotation + `: "false" for this edit, and remove it afterwards, because it turns all checks off`,
	}
}

// lostPasswords names the keys whose values would be replaced, for each Secret. It omits salted hashes, which
// differ although their password is the same.
func (g generated) lostPasswords() []string {
	if g.obstacle == "" {
		return nil
	}
	var lost []string
	for _, name := range slices.SortedFunc(maps.Keys(g.values), compareNames) {
		data := g.values[name]
		keys := slices.DeleteFunc(slices.Sorted(maps.Keys(data)), func(key string) bool { return saltedHash.Match(data[key]) })
		if len(keys) > 0 {
			lost = append(lost, fmt.Sprintf("Secret %s: %s", name, strings.Join(keys, ", ")))
		}
	}
	return lost
}

// mayAdoptSecrets reports whether the step is an installation that may take over existing Secrets: those of the
// release's previous name, of manifest files, or of its claims.
func (o *operation) mayAdoptSecrets(ctx context.Context) (bool, error) {
	if o.step != stepInstall {
		return false, nil
	}
	list, err := o.secrets.Namespace(o.release.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list the Secrets of namespace %s: %w", o.release.Namespace, err)
	}
	// An installed release counts too, because the removal of the previous name may still be running.
	isFromChart := func(secret metav1.PartialObjectMetadata) bool { return applier.ReleaseOf(&secret).Name != "" }
	if len(o.goal.Adopted) > 0 || slices.ContainsFunc(list.Items, isFromChart) {
		return true, nil
	}
	deletion, err := o.deletion(ctx)
	return len(deletion.Claims) > 0, err
}

// passwordsWithoutRendering handles a failed dry run. Unlike an installation, a dry run fails on a custom
// resource whose CRD is still in crds/. A repeated installation has no edit to apply, so it can retain every value.
func (o *operation) passwordsWithoutRendering(ctx context.Context, owned []types.NamespacedName, cause error) (secretValues, error) {
	if o.step != stepInstall || ctx.Err() != nil {
		return nil, cause
	}
	o.cfg.Log.Warn("cannot find the generated passwords of a chart", "name", o.release.String(), "err", cause)
	if !o.repeatsInstallation() {
		return nil, nil
	}
	return o.readSecrets(ctx, owned)
}

// repeatsInstallation reports whether the step repeats a failed or interrupted installation of the same version.
func (o *operation) repeatsInstallation() bool {
	return o.step == stepInstall && (o.isRepeating || o.history.last().digest == o.values.digest)
}

// ownedSecrets returns the names of the Secrets that Helm has created for the release. Any Secret can have Helm's
// annotations, so only the namespaces of the release count. Without a revision they are unknown, and every
// namespace counts: the cost is a dry run, whereas a missed Secret would lose the password of retained data.
func (o *operation) ownedSecrets(ctx context.Context) ([]types.NamespacedName, error) {
	keys, err := o.installedKeys(ctx)
	if err != nil {
		return nil, err
	}
	namespaces := sets.New(o.release.Namespace)
	for _, key := range keys {
		namespaces.Insert(key.Namespace)
	}

	list, err := o.secrets.List(ctx, metav1.ListOptions{LabelSelector: applier.HelmSelector})
	if err != nil {
		return nil, fmt.Errorf("list the Secrets of the release: %w", err)
	}
	var names []types.NamespacedName
	for _, secret := range list.Items {
		isInScope := len(o.history) == 0 || namespaces.Has(secret.Namespace)
		if isInScope && applier.ReleaseOf(&secret) == o.release {
			names = append(names, types.NamespacedName{Namespace: secret.Namespace, Name: secret.Name})
		}
	}
	return names, nil
}

// readSecrets returns the values of those Secrets that exist. It omits a Secret with a certificate, which
// must be replaced because the chart renders the matching CA into other objects, such as webhooks.
func (o *operation) readSecrets(ctx context.Context, names []types.NamespacedName) (secretValues, error) {
	existing := secretValues{}
	for _, name := range names {
		secret, err := o.core.Secrets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("get Secret %s: %w", name, err)
		}
		if !hasCertificate(secret.Data) {
			existing[name] = secret.Data
		}
	}
	return existing, nil
}

func hasCertificate(data map[string][]byte) bool {
	for _, value := range data {
		if bytes.Contains(value, []byte("-----BEGIN CERTIFICATE-----")) {
			return true
		}
	}
	return false
}

// renderSecrets makes a dry run of a Helm command.
func (o *operation) renderSecrets(ctx context.Context, args []string) (rendering, error) {
	c, err := o.render(ctx, args)
	if err != nil {
		return rendering{}, err
	}
	return o.renderingOf(c)
}

func (o *operation) renderingOf(c content) (rendering, error) {
	objects, err := c.objects(o.release.Namespace)
	if err != nil {
		return rendering{}, err
	}

	r := rendering{secrets: secretValues{}}
	for _, obj := range objects {
		if isSecret(obj) {
			r.secrets[types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}] = dataOf(obj)
		} else {
			r.rest = fmt.Appendln(r.rest, obj.Object)
		}
	}
	for _, h := range c.Hooks {
		// The applier retains the Secret of an install hook, and an upgrade runs only its own hooks.
		isReplaced := h.Kind != "Secret"
		if o.step == stepUpgrade {
			isReplaced = h.runsAt(stepUpgrade)
		}
		if isReplaced {
			r.rest = append(r.rest, h.Manifest...)
		}
	}
	return r, nil
}

// copies reports whether the rendering has the new value of a password also where it would not be retained,
// such as in a container's arguments or in a new Secret. The two would then disagree.
func (r rendering) copies(passwords secretValues) bool {
	var generated [][]byte
	rest := slices.Clone(r.rest)
	for name, data := range r.secrets {
		for key, value := range data {
			if passwords[name][key] == nil {
				rest = append(rest, value...)
			} else {
				generated = append(generated, value, base64.StdEncoding.AppendEncode(nil, value))
			}
		}
	}
	return slices.ContainsFunc(generated, func(value []byte) bool { return bytes.Contains(rest, value) })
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

// differing returns those values of v for whose keys a and b have different values. It omits empty values.
func (v secretValues) differing(a, b secretValues) secretValues {
	found := secretValues{}
	for name, data := range v {
		for key, value := range data {
			if len(value) == 0 || bytes.Equal(a[name][key], b[name][key]) {
				continue
			}
			if found[name] == nil {
				found[name] = map[string][]byte{}
			}
			found[name][key] = value
		}
	}
	return found
}

// mayHideEdit reports whether retaining the values in place of those of two renderings might undo an edit.
func (v secretValues) mayHideEdit(first, second secretValues) bool {
	for name, data := range v {
		for key, value := range data {
			if saltedHash.Match(first[name][key]) || !matchesRenderings(value, first[name][key], second[name][key]) {
				return true
			}
		}
	}
	return false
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
