package applier

import (
	"bytes"
	"context"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// This file gives Deployments the default strategy Recreate; see [poddata.DefaultsToRecreate]. A change of the
// strategy replaces no pod, except during a rollout: Recreate then stops the old pod, which may be the only one
// that works. So a Deployment that has not been edited gets the default only once its rollout has ended.

// StrategyRetry is the interval at which a Deployment is checked whose default strategy waits for a rollout.
const StrategyRetry = 10 * time.Second

// SetRecreate sets the strategy Recreate in a Deployment, or in a patch of a Deployment.
func SetRecreate(deployment map[string]any) {
	mapping(deployment, "spec")["strategy"] = map[string]any{"type": string(appsv1.RecreateDeploymentStrategyType)}
}

// SetMinReady sets the default minReadySeconds in a Deployment, or in a patch of a Deployment.
func SetMinReady(deployment map[string]any) {
	mapping(deployment, "spec")["minReadySeconds"] = int64(poddata.MinReadySeconds)
}

// isRolling reports whether a Deployment may have pods of an earlier template in a rolling update.
func isRolling(d *appsv1.Deployment) bool {
	isObserved := d.Generation == 1 || d.Status.ObservedGeneration >= d.Generation // a new object has one template
	isSettled := isObserved && d.Status.UpdatedReplicas >= d.Status.Replicas
	return d.Spec.Strategy.Type == appsv1.RollingUpdateDeploymentStrategyType && !isSettled
}

// planStrategy records whether a document is applied with the default strategy in this round.
func (r *round) planStrategy(ctx context.Context, key manifest.Key, d manifest.Document) error {
	// The typed object and the last apply save decoding each Deployment in each round.
	deployment, isTyped := d.Object.(*appsv1.Deployment)
	mayRecreate := key.Kind == "Deployment" && !r.autoscaled[key] && (!isTyped || poddata.RunsAlone(deployment))
	hasRecreated := r.applied[key].recreates && bytes.Equal(r.applied[key].doc.Written, d.Written)
	r.recreates[key] = mayRecreate && (hasRecreated || poddata.DefaultsToRecreate(d.Written))
	isEdited := !bytes.Equal(r.accepted.docs[key].Written, d.Written)
	if !r.recreates[key] || r.applied[key].recreates || isEdited || r.live[key] == nil {
		return nil
	}

	live, err := r.typed.AppsV1().Deployments(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	if err == nil && isRolling(live) {
		r.recreates[key] = false
		r.wakeAfter(StrategyRetry)
	}
	return nil
}

// SyncStrategy gives the existing Deployment of a release the default strategy, or takes the default away when an
// edit ends it. Helm's own request could do neither. recreates reports whether the Deployment is to have the
// default, and deferred whether that waits for a rollout. isEdited is set if Helm is about to write the object.
// SyncStrategy is safe for concurrent use.
func (a *Applier) SyncStrategy(ctx context.Context, rendered *unstructured.Unstructured, isEdited bool) (recreates, deferred bool, err error) {
	written, err := rendered.MarshalJSON()
	if err != nil {
		return false, false, err
	}
	recreates = poddata.RecreatesInChart(written)
	if !recreates && !isEdited {
		return false, false, nil
	}

	s, err := a.newSession(ctx)
	if err != nil {
		return false, false, err
	}
	autoscaled, err := s.autoscalerTargets(ctx)
	if err != nil {
		return false, false, err
	}
	key := keyOf(rendered.GroupVersionKind().GroupKind(), rendered)
	recreates = recreates && !autoscaled[key]

	live, err := s.typed.AppsV1().Deployments(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return recreates, false, nil
	}
	if err != nil {
		return false, false, fmt.Errorf("get %s: %w", key, err)
	}
	if !isEdited && isRolling(live) {
		return recreates, recreates, nil
	}

	named, _, _ := unstructured.NestedString(rendered.Object, "spec", "strategy", "type")
	desired := live.Spec.Strategy.Type
	switch {
	case recreates, named == string(appsv1.RecreateDeploymentStrategyType):
		desired = appsv1.RecreateDeploymentStrategyType
	case named == "" && poddata.RunsAlone(live):
		desired = appsv1.RollingUpdateDeploymentStrategyType
	}
	if desired != live.Spec.Strategy.Type {
		if err := s.setStrategy(ctx, key, "strategy", string(desired)); err != nil {
			return false, false, fmt.Errorf("set the strategy of %s: %w", key, err)
		}
	}
	return recreates, false, nil
}
