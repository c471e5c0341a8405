package helmchart

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// content is what a revision consists of, in Helm's JSON form of a release.
type content struct {
	Manifest string `json:"manifest"`
	Hooks    []hook `json:"hooks"`
}

type hook struct {
	Kind    string   `json:"kind"`
	Name    string   `json:"name"`
	Events  []string `json:"events"`
	LastRun struct {
		Phase string `json:"phase"` // "" until Helm starts the hook
	} `json:"last_run"`
}

func (h hook) precedesUpgrade() bool { return slices.Contains(h.Events, "pre-upgrade") }

// startedHook names a hook with containers that Helm has started for the revision, or returns "".
func (c content) startedHook() string {
	for _, h := range c.Hooks {
		hasContainers := h.Kind == "Job" || h.Kind == "Pod"
		if hasContainers && h.LastRun.Phase != "" {
			return "the hook " + h.Name
		}
	}
	return ""
}

// wasApplied reports whether an upgrade has got past the hooks that precede its objects.
func (c content) wasApplied() bool {
	return !slices.ContainsFunc(c.Hooks, func(h hook) bool { return h.precedesUpgrade() && h.LastRun.Phase != "Succeeded" })
}

// documents returns the objects of a revision, located at the document of their chart.
func (c content) documents(parser *manifest.Parser, ch *chart) ([]manifest.Document, error) {
	var docs []manifest.Document
	decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(c.Manifest))
	for {
		var obj unstructured.Unstructured
		err := decoder.Decode(&obj.Object)
		if errors.Is(err, io.EOF) {
			return docs, nil
		}
		if err != nil {
			return nil, err
		}
		for _, item := range itemsOf(obj) {
			item.SetNamespace(cmp.Or(item.GetNamespace(), ch.release().Namespace))
			written, err := item.MarshalJSON()
			if err != nil {
				return nil, err
			}
			d, err := parser.Restore(ch.doc.File, ch.doc.Line, written)
			if err != nil {
				return nil, err
			}
			docs = append(docs, d)
		}
	}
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
	c, err := decodeContent(secret.Data["release"])
	if err != nil {
		return content{}, fmt.Errorf("decode revision %d: %w", r.number, err)
	}
	return c, nil
}

func decodeContent(data []byte) (content, error) {
	text, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(data)))
	if err != nil {
		return content{}, err
	}
	var c content
	err = json.NewDecoder(text).Decode(&c)
	return c, err
}
