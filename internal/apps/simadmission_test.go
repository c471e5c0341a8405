package apps

import (
	"context"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"
	apirequest "k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/pkg/apis/apps"
	"k8s.io/kubernetes/pkg/registry/apps/deployment"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// This file has what the simulated API rejects. A dry run and the real request get the same response.

// Parts of the API's rejections.
const immutableField, unknownClass = "field is immutable", `RuntimeClass "sandbox" not found`

// dryRun is [applier.Applier.DryRun].
func (w *world) dryRun(_ context.Context, edits []manifest.Edit) (rejections []applier.Rejection, _ error) {
	defer w.lock()()
	for _, e := range edits {
		for _, err := range w.validateUpdate(e.New) {
			problem := e.New.Problem(manifest.ReasonNotApplied, err.Field, err.Detail, "")
			rejections = append(rejections, applier.Rejection{
				Key: e.New.Key, Problems: []manifest.Problem{problem}, Immutable: applier.MentionsImmutable(err.Detail),
			})
		}
	}
	return rejections, nil
}

// validateUpdate runs the API server's validation on an update of a Deployment. The parser has validated its creation.
func (w *world) validateUpdate(d manifest.Document) field.ErrorList {
	edited, ok := d.Object.(*appsv1.Deployment)
	if !ok {
		return nil
	}
	a := w.app(edited.Name)
	if edited.Name != a.name || a.deployment == nil {
		return nil
	}

	live := a.deployment.DeepCopy()
	live.Namespace, live.ResourceVersion = d.Key.Namespace, "1"
	var before, after apps.Deployment
	a.require(legacyscheme.Scheme.Convert(live, &before, nil) == nil, "a live object converts")
	live.Spec = edited.Spec
	a.require(legacyscheme.Scheme.Convert(live, &after, nil) == nil, "an edited object converts")
	ctx := apirequest.WithRequestInfo(w.t.Context(), &apirequest.RequestInfo{APIGroup: apps.GroupName, APIVersion: "v1"})
	return deployment.Strategy.ValidateUpdate(ctx, &after, &before)
}

// admitPod is the admission of a node that has no RuntimeClass.
func admitPod(_ context.Context, _ string, pod *v1.Pod) (*v1.Pod, error) {
	if class := pod.Spec.RuntimeClassName; class != nil {
		return nil, apierrors.NewForbidden(v1.Resource("pods"), pod.Name, fmt.Errorf("pod rejected: RuntimeClass %q not found", *class))
	}
	return pod, nil
}

// changeSelector makes an edit that only a new Deployment could have, and undoes it.
func (a *simApp) changeSelector() {
	a.w.pass(15 * time.Second)
	if a.state() != revision.Good || a.deployment == nil {
		return
	}
	a.edit(func(f *files) { f.selector = ", tier: main" })
	a.w.pass(30 * time.Second)
	a.files = a.previousFiles
	a.w.scan()
}
