// Package workloads relates the API's workloads, pods and Services to each other, and summarizes
// them for "holdfast status" and the dashboard. Package rules finds their problems.
//
// The agent lists the objects for each report and watches nothing, so it retains no copy of them.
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
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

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

// List reads the objects of all namespaces. podFields is a field selector for the pods.
func List(ctx context.Context, client kubernetes.Interface, podFields string) (*Objects, error) {
	var o Objects
	g, ctx := errgroup.WithContext(ctx)
	apps := client.AppsV1()
	core := client.CoreV1()
	networking := client.NetworkingV1()
	g.Go(list(ctx, apps.Deployments("").List, "", &o.Deployments))
	g.Go(list(ctx, apps.StatefulSets("").List, "", &o.StatefulSets))
	g.Go(list(ctx, apps.DaemonSets("").List, "", &o.DaemonSets))
	g.Go(list(ctx, apps.ReplicaSets("").List, "", &o.ReplicaSets))
	g.Go(list(ctx, core.ReplicationControllers("").List, "", &o.ReplicationControllers))
	g.Go(list(ctx, client.BatchV1().Jobs("").List, "", &o.Jobs))
	g.Go(list(ctx, client.BatchV1().CronJobs("").List, "", &o.CronJobs))
	g.Go(list(ctx, client.AutoscalingV2().HorizontalPodAutoscalers("").List, "", &o.Autoscalers))
	g.Go(list(ctx, core.Pods("").List, podFields, &o.Pods))
	g.Go(list(ctx, core.PersistentVolumeClaims("").List, "", &o.Claims))
	g.Go(list(ctx, core.Events("").List, "type="+v1.EventTypeWarning, &o.Warnings))
	g.Go(list(ctx, core.Services("").List, "", &o.Services))
	g.Go(list(ctx, client.DiscoveryV1().EndpointSlices("").List, "", &o.EndpointSlices))
	g.Go(list(ctx, networking.Ingresses("").List, "", &o.Ingresses))
	g.Go(list(ctx, networking.IngressClasses().List, "", &o.IngressClasses))
	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("list workloads and Services: %w", err)
	}
	return &o, nil
}

// list returns a function that lists the objects that match a field selector, and appends them to into.
func list[L runtime.Object, T any](ctx context.Context, call func(context.Context, metav1.ListOptions) (L, error), fields string, into *[]T) func() error {
	return func() error {
		result, err := call(ctx, metav1.ListOptions{FieldSelector: fields})
		if err != nil {
			return err
		}
		return meta.EachListItem(result, func(item runtime.Object) error {
			*into = append(*into, item.(T))
			return nil
		})
	}
}
