package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"
)

// deployments creates Deployments with a Service on a new node, one at a time, and returns a table
// of the time until each first responds through its Service.
func deployments(ctx context.Context, o options) (table string, err error) {
	n, err := newNode(o.bin)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, n.remove(ctx)) }()
	client, err := n.startReady(ctx)
	if err != nil {
		return "", err
	}
	var seconds []float64
	for i := range o.deployments {
		say("Deployment %d of %d", i+1, o.deployments)
		name := fmt.Sprintf("web-%d", i)
		began := time.Now()
		clusterIP, err := deploy(ctx, client, name)
		if err != nil {
			return "", fmt.Errorf("deploy %s: %w", name, err)
		}
		took, err := n.await(ctx, began, name+" responds", func(ctx context.Context) bool { return responds(ctx, clusterIP) })
		if err != nil {
			return "", err
		}
		seconds = append(seconds, took.Seconds())
	}
	// The first one also starts the controllers.
	first := seconds[0]
	slices.Sort(seconds)
	return fmt.Sprintf("| seconds (%d Deployments) | first | median | max |\n|---|---|---|---|\n"+
		"| Deployment and Service created → first response | %.2f | %.2f | %.2f |\n",
		len(seconds), first, seconds[len(seconds)/2], seconds[len(seconds)-1]), nil
}

// deploy creates a Deployment of the demo server and its Service, and returns the cluster IP.
func deploy(ctx context.Context, client kubernetes.Interface, name string) (string, error) {
	labels := map[string]string{"app": name}
	meta := metav1.ObjectMeta{Name: name, Labels: labels}
	server := v1.Container{Name: "web", Image: "holdfast.local/demo:latest", ImagePullPolicy: v1.PullNever, Args: []string{"serve"}}
	_, err := client.AppsV1().Deployments(metav1.NamespaceDefault).Create(ctx, &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: v1.PodTemplateSpec{ObjectMeta: meta, Spec: v1.PodSpec{Containers: []v1.Container{server}}},
	}}, metav1.CreateOptions{})
	if err != nil {
		return "", err
	}
	service, err := client.CoreV1().Services(metav1.NamespaceDefault).Create(ctx, &v1.Service{ObjectMeta: meta, Spec: v1.ServiceSpec{
		Selector: labels, Ports: []v1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}},
	}}, metav1.CreateOptions{})
	if err != nil {
		return "", err
	}
	return service.Spec.ClusterIP, nil
}

func responds(ctx context.Context, host string) bool {
	// The kernel rate-limits rejections, and would retry a dropped SYN only after a second.
	dialer := &net.Dialer{Timeout: 20 * time.Millisecond}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/healthz", nil)
	if err != nil {
		return false
	}
	response, err := (&http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}
