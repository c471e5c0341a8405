// Package workloads summarizes the API's workloads and Services for "holdfast status".
//
// It reads the API when a report is requested and watches nothing, so it costs an idle node
// nothing.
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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Objects are the API objects from which a Summary is computed.
type Objects struct {
	deployments            appsv1.DeploymentList
	statefulSets           appsv1.StatefulSetList
	daemonSets             appsv1.DaemonSetList
	replicaSets            appsv1.ReplicaSetList
	replicationControllers v1.ReplicationControllerList
	jobs                   batchv1.JobList
	pods                   v1.PodList
	failedCreates          v1.EventList
	services               v1.ServiceList
	endpointSlices         discoveryv1.EndpointSliceList
	ingresses              networkingv1.IngressList
	ingressClasses         networkingv1.IngressClassList
	networkPolicies        networkingv1.NetworkPolicyList
}

// List reads the objects of all namespaces.
func List(ctx context.Context, client kubernetes.Interface) (*Objects, error) {
	var o Objects
	g, ctx := errgroup.WithContext(ctx)
	apps, core, networking := client.AppsV1(), client.CoreV1(), client.NetworkingV1()
	g.Go(list(ctx, apps.Deployments("").List, "", &o.deployments))
	g.Go(list(ctx, apps.StatefulSets("").List, "", &o.statefulSets))
	g.Go(list(ctx, apps.DaemonSets("").List, "", &o.daemonSets))
	g.Go(list(ctx, apps.ReplicaSets("").List, "", &o.replicaSets))
	g.Go(list(ctx, core.ReplicationControllers("").List, "", &o.replicationControllers))
	g.Go(list(ctx, client.BatchV1().Jobs("").List, "", &o.jobs))
	g.Go(list(ctx, core.Pods("").List, "status.phase!=Succeeded,status.phase!=Failed", &o.pods))
	g.Go(list(ctx, core.Events("").List, "reason=FailedCreate", &o.failedCreates))
	g.Go(list(ctx, core.Services("").List, "", &o.services))
	g.Go(list(ctx, client.DiscoveryV1().EndpointSlices("").List, "", &o.endpointSlices))
	g.Go(list(ctx, networking.Ingresses("").List, "", &o.ingresses))
	g.Go(list(ctx, networking.IngressClasses().List, "", &o.ingressClasses))
	g.Go(list(ctx, networking.NetworkPolicies("").List, "", &o.networkPolicies))
	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("list workloads and Services: %w", err)
	}
	return &o, nil
}

func list[L any](ctx context.Context, call func(context.Context, metav1.ListOptions) (*L, error), fields string, into *L) func() error {
	return func() error {
		result, err := call(ctx, metav1.ListOptions{FieldSelector: fields})
		if err == nil {
			*into = *result
		}
		return err
	}
}
