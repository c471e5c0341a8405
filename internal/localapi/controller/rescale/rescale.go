// Package rescale lets a Deployment roll out again after it was scaled during a rollout.
//
// Upstream's controller notes the desired number of replicas on each ReplicaSet. While a note differs from the
// Deployment, it only scales, and starts no rollout. If scaling changes no ReplicaSet, the note stays, and no later
// edit of the template takes effect. This package corrects the note in those cases.
package rescale

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	appslisters "k8s.io/client-go/listers/apps/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	deploymentutil "k8s.io/kubernetes/pkg/controller/deployment/util"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// A Controller corrects the desired number of replicas that is noted on ReplicaSets.
type Controller struct {
	client      kubernetes.Interface
	deployments appslisters.DeploymentLister
	replicaSets appslisters.ReplicaSetLister
	loop        controller.Loop
}

// New registers the controller's informers in f.
func New(client kubernetes.Interface, f informers.SharedInformerFactory, log *slog.Logger) *Controller {
	deployments, replicaSets := f.Apps().V1().Deployments(), f.Apps().V1().ReplicaSets()
	c := &Controller{client: client, deployments: deployments.Lister(), replicaSets: replicaSets.Lister()}
	c.loop = controller.Loop{
		Name: "finish the scaling of Deployments", Log: log, Reconcile: c.reconcile,
		Informers: []cache.SharedIndexInformer{deployments.Informer(), replicaSets.Informer()},
	}
	return c
}

// Run blocks until ctx is done.
func (c *Controller) Run(ctx context.Context) {
	_ = c.loop.Run(ctx) // fails only if ctx is done or the informers have stopped
}

func (c *Controller) reconcile(ctx context.Context) error {
	deployments, err := c.deployments.List(labels.Everything())
	if err != nil {
		return err
	}
	replicaSets, err := c.replicaSets.List(labels.Everything())
	if err != nil {
		return err
	}
	active := map[types.UID][]*appsv1.ReplicaSet{}
	for _, rs := range replicaSets {
		if owner := metav1.GetControllerOfNoCopy(rs); owner != nil && ptr.Deref(rs.Spec.Replicas, 0) > 0 {
			active[owner.UID] = append(active[owner.UID], rs)
		}
	}

	var errs []error
	for _, d := range deployments {
		for _, rs := range stuck(klog.FromContext(ctx), d, active[d.UID]) {
			errs = append(errs, c.correct(ctx, d, rs))
		}
	}
	return errors.Join(errs...)
}

// stuck returns those of the active ReplicaSets of d whose note is outdated, if upstream's controller would not
// rewrite it.
func stuck(log klog.Logger, d *appsv1.Deployment, active []*appsv1.ReplicaSet) []*appsv1.ReplicaSet {
	hasItsSize := len(active) == 1 && ptr.Equal(active[0].Spec.Replicas, d.Spec.Replicas)
	isNeverScaled := len(active) > 1 && !deploymentutil.IsRollingUpdate(d)
	if !hasItsSize && !isNeverScaled {
		return nil
	}

	var outdated []*appsv1.ReplicaSet
	for _, rs := range active {
		if noted, ok := deploymentutil.GetDesiredReplicasAnnotation(log, rs); ok && noted != *d.Spec.Replicas {
			outdated = append(outdated, rs)
		}
	}
	return outdated
}

func (c *Controller) correct(ctx context.Context, d *appsv1.Deployment, rs *appsv1.ReplicaSet) error {
	rs = rs.DeepCopy()
	deploymentutil.SetReplicasAnnotations(rs, *d.Spec.Replicas, *d.Spec.Replicas+deploymentutil.MaxSurge(*d))
	_, err := c.client.AppsV1().ReplicaSets(rs.Namespace).Update(ctx, rs, metav1.UpdateOptions{})
	if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) { // Such a change causes another reconciliation.
		return fmt.Errorf("update ReplicaSet %s/%s: %w", rs.Namespace, rs.Name, err)
	}
	return nil
}
