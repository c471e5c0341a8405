// Package workloads summarizes the API's workloads and Services for "holdfast status" and the
// dashboard.
//
// The agent reads the API when a report is requested and watches nothing, so the summary costs an
// idle node nothing.
package workloads

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
)

// Objects are the API objects to summarize. The methods do not modify them.
type Objects struct {
	Deployments            []*appsv1.Deployment
	StatefulSets           []*appsv1.StatefulSet
	DaemonSets             []*appsv1.DaemonSet
	ReplicaSets            []*appsv1.ReplicaSet
	ReplicationControllers []*v1.ReplicationController
	Jobs                   []*batchv1.Job
	Pods                   []*v1.Pod
	FailedCreates          []*v1.Event // with the reason FailedCreate
	Services               []*v1.Service
	EndpointSlices         []*discoveryv1.EndpointSlice
	Ingresses              []*networkingv1.Ingress
	IngressClasses         []*networkingv1.IngressClass
	NetworkPolicies        []*networkingv1.NetworkPolicy
}

// List reads the objects of all namespaces.
func List(ctx context.Context, client kubernetes.Interface) (*Objects, error) {
	var o Objects
	g, ctx := errgroup.WithContext(ctx)
	apps, core, networking := client.AppsV1(), client.CoreV1(), client.NetworkingV1()
	g.Go(list(ctx, apps.Deployments("").List, "", &o.Deployments))
	g.Go(list(ctx, apps.StatefulSets("").List, "", &o.StatefulSets))
	g.Go(list(ctx, apps.DaemonSets("").List, "", &o.DaemonSets))
	g.Go(list(ctx, apps.ReplicaSets("").List, "", &o.ReplicaSets))
	g.Go(list(ctx, core.ReplicationControllers("").List, "", &o.ReplicationControllers))
	g.Go(list(ctx, client.BatchV1().Jobs("").List, "", &o.Jobs))
	g.Go(list(ctx, core.Pods("").List, "status.phase!=Succeeded,status.phase!=Failed", &o.Pods))
	g.Go(list(ctx, core.Events("").List, "reason=FailedCreate", &o.FailedCreates))
	g.Go(list(ctx, core.Services("").List, "", &o.Services))
	g.Go(list(ctx, client.DiscoveryV1().EndpointSlices("").List, "", &o.EndpointSlices))
	g.Go(list(ctx, networking.Ingresses("").List, "", &o.Ingresses))
	g.Go(list(ctx, networking.IngressClasses().List, "", &o.IngressClasses))
	g.Go(list(ctx, networking.NetworkPolicies("").List, "", &o.NetworkPolicies))
	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("list workloads and Services: %w", err)
	}
	return &o, nil
}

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
