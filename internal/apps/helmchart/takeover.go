package helmchart

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

const (
	// takeoverAnnotation contains a takeover as JSON, on the object.
	takeoverAnnotation = "holdfast.dev/chart-takeover"
	// takeoverManager is the field manager of that annotation. With Helm's field manager, Helm's next apply
	// would remove the annotation.
	takeoverManager = "holdfast-takeover"
)

// A takeover records that an upgrade has taken over an object instead of creating it.
type takeover struct {
	Revision int `json:"revision"`
	// From is the release that owned the object, or zero.
	From types.NamespacedName `json:"from,omitzero"`
}

// markTakeover annotates an object if Helm is about to take it over. It returns a response only if the
// API has rejected that.
func (g *guard) markTakeover(req *http.Request, t target) (*http.Response, error) {
	owner, isForeign := g.foreign.LoadAndDelete(t.path)
	if !isForeign {
		return nil, nil
	}

	from, _ := owner.(types.NamespacedName)
	record, err := json.Marshal(takeover{Revision: g.revision, From: from})
	if err != nil {
		return nil, err
	}

	patch := req.Clone(req.Context())
	patch.Header.Set("Content-Type", string(types.MergePatchType))
	patch.URL.RawQuery = "fieldManager=" + takeoverManager
	resp, err := g.sendJSON(patch, map[string]any{"metadata": map[string]any{"annotations": map[string]string{takeoverAnnotation: string(record)}}})
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	resp.Body.Close()
	return nil, nil
}

// deleteUnlessIrreplaceable handles Helm's request to delete an object.
func (g *guard) deleteUnlessIrreplaceable(req *http.Request, t target) error {
	if g.isIrreplaceable == nil {
		return g.delete(req.Context(), t)
	}
	resp, err := g.sendGet(req, t)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return g.delete(req.Context(), t)
	}

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("get %s: %s", t.path, resp.Status)
	}

	var obj metav1.PartialObjectMetadata
	if err := json.NewDecoder(resp.Body).Decode(&obj); err != nil {
		return fmt.Errorf("decode %s: %w", t.path, err)
	}

	t.irreplaceable, err = g.isIrreplaceable(req.Context(), &obj)
	if err != nil {
		return err
	}
	return g.delete(req.Context(), t)
}

// isIrreplaceable reports whether an object existed before the upgrade that is being rolled back, and would
// not return after its deletion. An object returns if its former release still lists it, because the node
// creates the missing objects of a release.
func (o *operation) isIrreplaceable(ctx context.Context, obj *metav1.PartialObjectMetadata) (bool, error) {
	var t takeover
	_ = json.Unmarshal([]byte(obj.Annotations[takeoverAnnotation]), &t) // usually absent
	if t.Revision <= o.goal.target(o.history) {
		return false, nil // no revision that is being rolled back has taken the object over
	}
	if o.desired.Load().charts[t.From] == nil {
		return true, nil
	}

	former := operation{Controller: o.Controller, release: t.From}
	h, err := former.reread(ctx)
	if err != nil {
		return false, err
	}
	if h.last().status != statusDeployed {
		return true, nil
	}

	keys, err := former.keysOf(ctx, h.last())
	if err != nil {
		return false, err
	}
	wouldReturn := slices.ContainsFunc(keys, func(key manifest.Key) bool {
		inNamespace := obj.Namespace == "" || key.Namespace == obj.Namespace
		isSameObject := key.Kind == obj.Kind && key.Name == obj.Name && inNamespace
		return isSameObject && !restricts(key)
	})
	return !wouldReturn, nil
}
