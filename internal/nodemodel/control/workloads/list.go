// Package workloads relates the API's workloads, pods and Services to each other, and summarizes
// them for "holdfast status" and the dashboard. Package rules finds their problems.
//
// The agent reads the objects for each report, from the embedded API's own caches, and retains no copy of them.
package workloads

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Objects are the API objects to summarize. The methods do not modify them.
type Objects struct {
	Deployments            []*appsv1.Deployment
	StatefulSets           []*appsv1.StatefulSet
	DaemonSets             []*appsv1.DaemonSet
	ReplicaSets            []*appsv1.ReplicaSet
	ReplicationControllers []*v1.ReplicationController
	Jobs                   []*batchv1.Job
	CronJobs               []*batchv1.CronJob
	Autoscalers            []*autoscalingv2.HorizontalPodAutoscaler
	Pods                   []*v1.Pod
	Claims                 []*v1.PersistentVolumeClaim
	Warnings               []*v1.Event // events of the type Warning
	Services               []*v1.Service
	EndpointSlices         []*discoveryv1.EndpointSlice
	Ingresses              []*networkingv1.Ingress
	IngressClasses         []*networkingv1.IngressClass

	// Downloads are those of a standalone node. List does not set them.
	Downloads control.Downloads
}

// List reads the objects of all namespaces. cache may be nil.
func List(ctx context.Context, client kubernetes.Interface, cache cachedlist.Cache) (*Objects, error) {
	var o Objects
	g, ctx := errgroup.WithContext(ctx)
	apps, core, networking := client.AppsV1(), client.CoreV1(), client.NetworkingV1()
	ofApps, ofCore := appsv1.SchemeGroupVersion.WithResource, v1.SchemeGroupVersion.WithResource
	ofBatch, ofNetworking := batchv1.SchemeGroupVersion.WithResource, networkingv1.SchemeGroupVersion.WithResource
	g.Go(list(ctx, cache, ofApps("deployments"), apps.Deployments("").List, &o.Deployments))
	g.Go(list(ctx, cache, ofApps("statefulsets"), apps.StatefulSets("").List, &o.StatefulSets))
	g.Go(list(ctx, cache, ofApps("daemonsets"), apps.DaemonSets("").List, &o.DaemonSets))
	g.Go(list(ctx, cache, ofApps("replicasets"), apps.ReplicaSets("").List, &o.ReplicaSets))
	g.Go(list(ctx, cache, ofCore("replicationcontrollers"), core.ReplicationControllers("").List, &o.ReplicationControllers))
	g.Go(list(ctx, cache, ofBatch("jobs"), client.BatchV1().Jobs("").List, &o.Jobs))
	g.Go(list(ctx, cache, autoscalingv2.SchemeGroupVersion.WithResource("horizontalpodautoscalers"), client.AutoscalingV2().HorizontalPodAutoscalers("").List, &o.Autoscalers))
	g.Go(list(ctx, cache, ofCore("pods"), core.Pods("").List, &o.Pods))
	g.Go(list(ctx, cache, ofCore("persistentvolumeclaims"), core.PersistentVolumeClaims("").List, &o.Claims))
	g.Go(list(ctx, cache, ofCore("services"), core.Services("").List, &o.Services))
	g.Go(list(ctx, cache, discoveryv1.SchemeGroupVersion.WithResource("endpointslices"), client.DiscoveryV1().EndpointSlices("").List, &o.EndpointSlices))
	g.Go(list(ctx, cache, ofNetworking("ingresses"), networking.Ingresses("").List, &o.Ingresses))
	g.Go(list(ctx, cache, ofNetworking("ingressclasses"), networking.IngressClasses().List, &o.IngressClasses))

	// The time of a CronJob's last edit is in its managed fields, which a cache does not have.
	if cronJobs, ok := cache.Get(ctx, ofBatch("cronjobs")); !ok || len(cronJobs) > 0 {
		g.Go(list(ctx, nil, ofBatch("cronjobs"), client.BatchV1().CronJobs("").List, &o.CronJobs))
	}
	warnings := func(ctx context.Context, options metav1.ListOptions) (*v1.EventList, error) {
		options.FieldSelector = "type=" + v1.EventTypeWarning
		return core.Events("").List(ctx, options)
	}
	g.Go(list(ctx, nil, ofCore("events"), warnings, &o.Warnings))

	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("list workloads and Services: %w", err)
	}
	return &o, nil
}

// list returns a function that stores the objects of a resource in into.
func list[T metav1.Object, L runtime.Object](
	ctx context.Context, cache cachedlist.Cache, resource schema.GroupVersionResource, call func(context.Context, metav1.ListOptions) (L, error), into *[]T,
) func() error {
	return func() (err error) {
		*into, err = cachedlist.List[T](ctx, cache, resource, call)
		return err
	}
}
