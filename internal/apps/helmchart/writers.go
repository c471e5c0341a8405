package helmchart

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// newestObjects returns the objects of the release's newest revision. Helm stores a revision before it writes
// any of them.
func (o *operation) newestObjects(ctx context.Context) ([]*unstructured.Unstructured, error) {
	h, err := o.reread(ctx)
	if err != nil || len(h) == 0 {
		return nil, err
	}
	return o.objectsOf(ctx, h.last())
}

// writeDeployment forwards the creation or the patch of a Deployment, with the defaults for its rollouts that apply.
// The decision needs the rendered object, because a patch contains only what changes.
func (g *guard) writeDeployment(req *http.Request, t target, body []byte) (*http.Response, error) {
	if req.URL.Query().Has("dryRun") || req.Header.Get("Content-Type") == string(types.JSONPatchType) {
		return g.send(req, body)
	}
	objects, err := g.rendered(req.Context())
	if err != nil {
		return nil, err
	}
	key := manifest.Key{Group: appsv1.GroupName, Kind: "Deployment", Namespace: t.namespace, Name: t.name}
	i := slices.IndexFunc(objects, func(obj *unstructured.Unstructured) bool { return keyOf(obj) == key })
	if i < 0 {
		return g.send(req, body)
	}

	recreates, _, err := g.applier.SyncStrategy(req.Context(), objects[i], true)
	if err != nil {
		return statusResponse(err)
	}
	written, err := objects[i].MarshalJSON()
	if err != nil {
		return nil, err
	}
	if !recreates && !poddata.DefaultsToMinReady(written) {
		return g.send(req, body)
	}

	var content map[string]any
	if err := yaml.Unmarshal(body, &content); err != nil {
		return nil, fmt.Errorf("decode Helm's request for %s: %w", key, err)
	}
	if recreates {
		applier.SetRecreate(content)
	} else {
		applier.SetMinReady(content)
	}
	return g.sendJSON(req, content)
}

// syncStrategies gives the default strategy to the Deployments that did not get it from a guard: those that an
// earlier release of Holdfast has installed, and those that were created again.
func (r *round) syncStrategies(ctx context.Context, objects *objectState) error {
	synced := true
	for _, d := range objects.summary {
		if _, ok := d.Object.(*appsv1.Deployment); !ok {
			continue
		}
		obj := &unstructured.Unstructured{}
		if err := obj.UnmarshalJSON(d.Written); err != nil {
			return err
		}
		_, deferred, err := r.cfg.Applier.SyncStrategy(ctx, obj, false)
		if err != nil {
			return err
		}
		if deferred {
			synced = false
			r.wakeAfter(applier.StrategyRetry)
		}
	}
	objects.hasStrategies = synced
	return nil
}

// Replaces reports whether an unfinished upgrade or rollback of a release adds one object and removes another.
// Helm creates objects before it deletes any. Replaces is safe for concurrent use.
func (c *Controller) Replaces(ctx context.Context, release types.NamespacedName, added, removed manifest.Key) (bool, error) {
	op := &operation{Controller: c, release: release}
	h, err := op.reread(ctx)
	if err != nil || h.last().status == statusDeployed {
		return false, err
	}

	for i, r := range slices.Backward(h) {
		keys, err := op.keysOf(ctx, r)
		if err != nil {
			return false, err
		}
		hasAdded := slices.Contains(keys, added)
		if i == len(h)-1 && !hasAdded {
			return false, nil
		}
		if slices.Contains(keys, removed) {
			return !hasAdded, nil
		}
	}
	return false, nil
}

// Upcoming returns an object as an unfinished upgrade or rollback of its release will leave it. It returns nil if
// the release is not being changed, or loses the object. Upcoming is safe for concurrent use.
func (c *Controller) Upcoming(ctx context.Context, release types.NamespacedName, key manifest.Key) (runtime.Object, error) {
	op := &operation{Controller: c, release: release}
	h, err := op.reread(ctx)
	if err != nil || !h.last().isPending() {
		return nil, err
	}
	objects, err := op.objectsOf(ctx, h.last())
	i := slices.IndexFunc(objects, func(obj *unstructured.Unstructured) bool { return keyOf(obj) == key })
	if i < 0 {
		return nil, err
	}
	d, err := documentOf(objects[i], c.cfg.Parser, &chart{})
	if err != nil {
		return nil, fmt.Errorf("decode %s of release %s: %w", key, release, err)
	}
	return d.Object, nil
}

// HasBoth reports whether two objects are together in the newest revision of a release, or in its deployed revision.
// The two revisions differ during an upgrade or a rollback. HasBoth is safe for concurrent use.
func (c *Controller) HasBoth(ctx context.Context, release types.NamespacedName, a, b manifest.Key) (bool, error) {
	op := &operation{Controller: c, release: release}
	h, err := op.reread(ctx)
	if err != nil {
		return false, err
	}

	for _, r := range slices.Backward(h) {
		if r.number != h.last().number && r.status != statusDeployed {
			continue
		}
		keys, err := op.keysOf(ctx, r)
		if err != nil {
			return false, err
		}
		if slices.Contains(keys, a) && slices.Contains(keys, b) {
			return true, nil
		}
	}
	return false, nil
}

// keysOf returns the keys of the objects of a revision.
func (o *operation) keysOf(ctx context.Context, r revision) ([]manifest.Key, error) {
	stored, err := o.contentOf(ctx, r)
	if err != nil {
		return nil, err
	}
	keys, err := stored.keys(o.release.Namespace)
	if err != nil {
		return nil, fmt.Errorf("decode release %s: %w", o.release, err)
	}
	return keys, nil
}
