package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// content is what a revision consists of, in Helm's JSON form of a release.
type content struct {
	Manifest string `json:"manifest"`
	Hooks    []hook `json:"hooks"`
	Chart    struct {
		Metadata chartMetadata `json:"metadata"`
	} `json:"chart"`
	ApplyMethod string `json:"apply_method"`
}

// isServerSide reports whether Helm has used server-side apply for the revision.
func (c content) isServerSide() bool { return c.ApplyMethod == "ssa" }

// startedHook names a hook with containers that Helm has started for the revision, or returns "".
func (c content) startedHook() string {
	for _, h := range c.Hooks {
		if h.isTask() && h.LastRun.Phase != "" {
			return "the hook " + h.Name
		}
	}
	return ""
}

// wasApplied reports whether an upgrade has got past the hooks that precede its objects.
func (c content) wasApplied() bool {
	return !slices.ContainsFunc(c.Hooks, func(h hook) bool { return h.precedesUpgrade() && h.LastRun.Phase != "Succeeded" })
}

// objects returns the objects of a revision, in the order in which Helm creates them. An object without a
// namespace gets the namespace of the release, whatever its scope.
func (c content) objects(namespace string) ([]*unstructured.Unstructured, error) {
	var objects []*unstructured.Unstructured
	decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(c.Manifest))
	for {
		var obj unstructured.Unstructured
		err := decoder.Decode(&obj.Object)
		if errors.Is(err, io.EOF) {
			return objects, nil
		}
		if err != nil {
			return nil, err
		}
		for _, item := range itemsOf(obj) {
			item.SetNamespace(cmp.Or(item.GetNamespace(), namespace))
			objects = append(objects, &item)
		}
	}
}

// keys returns the keys of the objects of a revision.
func (c content) keys(namespace string) ([]manifest.Key, error) {
	objects, err := c.objects(namespace)
	var keys []manifest.Key
	for _, obj := range objects {
		if obj.GetName() != "" {
			keys = append(keys, keyOf(obj))
		}
	}
	return keys, err
}

func keyOf(obj *unstructured.Unstructured) manifest.Key {
	return manifest.Key{Group: obj.GroupVersionKind().Group, Kind: obj.GetKind(), Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// documents returns the objects of a revision that selects accepts, or all if it is nil, located at the
// document of their chart. It skips what it cannot decode, of which Helm may know more.
func (c content) documents(parser *manifest.Parser, ch *chart, selects func(manifest.Key) bool) []manifest.Document {
	objects, _ := c.objects(ch.release().Namespace)

	var docs []manifest.Document
	for _, obj := range objects {
		if selects != nil && !selects(keyOf(obj)) {
			continue
		}
		if d, err := documentOf(obj, parser, ch); err == nil {
			docs = append(docs, d)
		}
	}
	return docs
}

// checkTypes returns an error for the first value whose type the API would reject. The checks would otherwise take
// its object for removed, because [content.documents] skips it.
func (c content) checkTypes(parser *manifest.Parser, ch *chart) error {
	objects, _ := c.objects(ch.release().Namespace) // Helm has decoded the same text
	for _, obj := range objects {
		if _, err := documentOf(obj, parser, ch); err == nil {
			continue
		}
		written, _ := obj.MarshalJSON() // it was decoded from JSON
		for _, p := range parser.Parse("object.json", written).Problems {
			if p.Reason == manifest.ReasonWrongType { // its message may quote a secret
				return &fieldError{
					field:   "spec",
					message: fmt.Sprintf("the chart renders %s with a value of the wrong type in %s", p.Object, p.Field),
					hint:    `correct the chart's values; a string such as "1000" needs quotes, and a quantity a unit such as Mi, not MB`,
				}
			}
		}
	}
	return nil
}

func documentOf(obj *unstructured.Unstructured, parser *manifest.Parser, ch *chart) (manifest.Document, error) {
	written, err := obj.MarshalJSON()
	if err != nil {
		return manifest.Document{}, err
	}
	return parser.Restore(ch.doc.File, ch.doc.Line, written)
}

// itemsOf returns the objects in a YAML document, which may be empty or a list.
func itemsOf(obj unstructured.Unstructured) []unstructured.Unstructured {
	if len(obj.Object) == 0 {
		return nil
	}
	if obj.IsList() {
		if list, err := obj.ToList(); err == nil {
			return list.Items
		}
	}
	return []unstructured.Unstructured{obj}
}

// contentOf reads a revision from its Secret.
func (o *operation) contentOf(ctx context.Context, r revision) (content, error) {
	secret, err := o.core.Secrets(o.release.Namespace).Get(ctx, r.secret, metav1.GetOptions{})
	if err != nil {
		return content{}, fmt.Errorf("read revision %d: %w", r.number, err)
	}
	if helmrecord.IsUntrusted(secret) {
		return content{}, fmt.Errorf("read revision %d: a user other than an administrator has just changed it", r.number)
	}

	var c content
	if err := helmrecord.Decode(secret.Data["release"], &c); err != nil {
		return content{}, fmt.Errorf("decode revision %d: %w", r.number, err)
	}
	// A limited user can record the results of tests, so they must not affect the node's decisions.
	for i, h := range c.Hooks {
		if helmrecord.IsTest(h.Events) {
			c.Hooks[i].LastRun.Phase = ""
		}
	}
	return c, nil
}

// objectsOf returns the objects of a revision.
func (o *operation) objectsOf(ctx context.Context, r revision) ([]*unstructured.Unstructured, error) {
	c, err := o.contentOf(ctx, r)
	if err != nil {
		return nil, err
	}
	return c.objects(o.release.Namespace)
}
