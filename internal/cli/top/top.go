// Package top queries and prints the resource usage of a cluster's nodes, pods and volumes.
//
// The stats are each kubelet's Summary, fetched through the API server's node proxy, so any kubelet
// works. A volume's kind and measurement method have no Summary field; they come from a metric of
// Holdfast's kubelet and are empty for others. Holdfast's metrics server, where there is one, adds
// requests, limits, rates and history. It also serves totals, persistent volumes and scrape status,
// each in one request.
//
// An unresponsive node loses only its own rows. The sorting and printing functions are pure.
package top

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A Node is the usage of one node.
type Node struct {
	statsapi.NodeStats
	// Allocatable is the capacity available to pods.
	Allocatable v1.ResourceList `json:"allocatable,omitempty"`
	// Metrics is from the metrics server, and may be nil.
	Metrics *v1alpha1.NodeStats `json:"metrics,omitempty"`
}

// A Pod is the usage of one pod.
type Pod struct {
	NodeName string `json:"nodeName"`
	statsapi.PodStats
	// Metrics is from the metrics server, and may be nil.
	Metrics *v1alpha1.PodStats `json:"metrics,omitempty"`
}

// A Container is the usage of one container.
type Container struct {
	NodeName string                `json:"nodeName"`
	PodRef   statsapi.PodReference `json:"podRef"`
	statsapi.ContainerStats
	// Metrics is from the metrics server, and may be nil.
	Metrics *v1alpha1.ContainerStats `json:"metrics,omitempty"`
}

// Containers returns the containers of pods, in order.
func Containers(pods []Pod) []Container {
	all := []Container{} // encode as [] rather than null
	for i := range pods {
		served := orZero(pods[i].Metrics).Containers
		for _, c := range pods[i].Containers {
			container := Container{NodeName: pods[i].NodeName, PodRef: pods[i].PodRef, ContainerStats: c}
			if j := slices.IndexFunc(served, func(s v1alpha1.ContainerStats) bool { return s.Name == c.Name }); j >= 0 {
				container.Metrics = &served[j]
			}
			all = append(all, container)
		}
	}
	return all
}

// A Volume is the usage of one volume of one pod.
type Volume struct {
	NodeName string                `json:"nodeName"`
	PodRef   statsapi.PodReference `json:"podRef"`
	// Kind is the volume source in the pod's spec, such as emptyDir. It is empty if the kubelet
	// does not report it.
	Kind string `json:"kind,omitempty"`
	// Method is how the volume was measured, such as quota. It is empty if the kubelet does not
	// report it.
	Method string `json:"method,omitempty"`
	// Stale is set if the last measurement failed or is hanging.
	Stale bool `json:"stale,omitempty"`
	statsapi.VolumeStats
	// Growth and History are from the metrics server, which has them only for persistent volumes.
	Growth  *v1alpha1.Growth  `json:"growth,omitempty"`
	History *v1alpha1.History `json:"history,omitempty"`
}

// A Report combines the stats of several nodes, each sampled at its own time.
type Report struct {
	Nodes []Node
	Pods  []Pod
	// Volumes are the volumes of Pods.
	Volumes []Volume
	// Failed has an error for each node that did not respond.
	Failed []error
	// ClaimsOnly is set if the report is from the metrics server and has only persistent volumes.
	ClaimsOnly bool
	// NoHistory has the distinct reasons why a requested history is absent.
	NoHistory []string
}

const (
	// nodeTimeout bounds the requests to one node. A kubelet responds from memory.
	nodeTimeout = 15 * time.Second
	// parallelNodes is the number of nodes queried concurrently.
	parallelNodes = 16
)

// A Source queries one cluster. It is safe for concurrent use.
type Source struct {
	api corev1.CoreV1Interface
}

// New returns a Source. The client should not be rate-limited: a report sends up to two requests
// per node.
func New(api corev1.CoreV1Interface) *Source { return &Source{api} }

// A Scope selects the nodes to query and the pods to report.
type Scope struct {
	Node      string // empty for all nodes
	Namespace string // empty for all namespaces
	Pod       string // empty for all pods
	Volumes   bool   // also query how volumes were measured
	// Members, unless it is nil, has the only pods to report, each with its workload.
	Members map[types.NamespacedName]workload.Key
	// Details requests the details and the containers of pods from the metrics server.
	Details bool
	// Window, if not zero, requests a history of that length from the metrics server.
	Window time.Duration
}

func (scope Scope) includesNode(name string) bool { return scope.Node == "" || scope.Node == name }

func (scope Scope) includesPod(namespace, name string) bool {
	if scope.Members != nil {
		_, isMember := scope.Members[types.NamespacedName{Namespace: namespace, Name: name}]
		return isMember
	}
	return scope.Pod == "" || scope.Pod == name
}

func (scope Scope) includesWorkload(key workload.Key) bool {
	return scope.Members == nil || slices.Contains(slices.Collect(maps.Values(scope.Members)), key)
}

func (scope Scope) includesNamespace(name string) bool {
	return scope.Namespace == "" || scope.Namespace == name
}

// Report queries the nodes. It returns an error only if they cannot be listed, or if the scope
// names a pod that does not exist.
func (s *Source) Report(ctx context.Context, scope Scope) (*Report, error) {
	nodes, err := s.nodes(ctx, scope.Node)
	if err != nil {
		return nil, err
	}
	responses := make([]response, len(nodes))
	slots := make(chan struct{}, parallelNodes)
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			responses[i] = s.query(ctx, nodes[i].Name, scope.Volumes)
		})
	}

	wg.Wait()
	r := &Report{Nodes: []Node{}, Pods: []Pod{}, Volumes: []Volume{}} // encode as [] rather than null
	for i := range responses {
		r.add(&nodes[i], &responses[i], scope)
	}

	if len(r.Pods) == 0 && scope.Pod != "" && scope.Namespace != "" {
		// Ignore other errors: a user may be allowed to read usage but not pods.
		if _, err := s.api.Pods(scope.Namespace).Get(ctx, scope.Pod, metav1.GetOptions{}); apierrors.IsNotFound(err) {
			return nil, fmt.Errorf("%q is not found in namespace %s: name a pod or a workload, or omit the name to list all", scope.Pod, scope.Namespace)
		}
	}
	return r, nil
}

func (s *Source) nodes(ctx context.Context, name string) ([]v1.Node, error) {
	if name != "" {
		node, err := s.api.Nodes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, fmt.Errorf("get node %s: %w", name, err)
		}
		return []v1.Node{*node}, nil
	}
	list, err := s.api.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	return list.Items, nil
}

// response is the result of querying one node.
type response struct {
	summary      statsapi.Summary
	measurements map[volumeKey]measurement
	err          error
}

func (s *Source) query(ctx context.Context, node string, volumes bool) response {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var resp response
	data, err := s.get(ctx, node, "stats/summary")
	if err == nil {
		err = json.Unmarshal(data, &resp.summary)
	}
	if err != nil {
		return response{err: fmt.Errorf("node %s: %w", node, err)}
	}
	if volumes {
		// Other kubelets lack the metric or deny access to it, which is not an error.
		if data, err := s.get(ctx, node, "metrics"); err == nil {
			resp.measurements = parseMeasured(data)
		}
	}
	return resp
}

func (s *Source) get(ctx context.Context, node, path string) ([]byte, error) {
	data, err := s.api.RESTClient().Get().Resource("nodes").Name(node).SubResource("proxy").Suffix(path).Do(ctx).Raw()
	if err != nil && ctx.Err() != nil {
		err = errors.New("request timed out")
	}
	return data, err
}

// add merges one node's response into the report.
func (r *Report) add(node *v1.Node, resp *response, scope Scope) {
	if resp.err != nil {
		r.Failed = append(r.Failed, resp.err)
		return
	}
	r.Nodes = append(r.Nodes, Node{NodeStats: resp.summary.Node, Allocatable: node.Status.Allocatable})
	for i := range resp.summary.Pods {
		p := &resp.summary.Pods[i]
		if !scope.includesNamespace(p.PodRef.Namespace) || !scope.includesPod(p.PodRef.Namespace, p.PodRef.Name) {
			continue
		}
		r.Pods = append(r.Pods, Pod{NodeName: node.Name, PodStats: *p})
		for _, v := range p.VolumeStats {
			how := resp.measurements[volumeKey{p.PodRef.Namespace, p.PodRef.Name, v.Name}]
			if how.kind == "" && v.PVCRef != nil {
				how.kind = "persistentVolumeClaim"
			}
			r.Volumes = append(r.Volumes, Volume{NodeName: node.Name, PodRef: p.PodRef, Kind: how.kind, Method: how.method, Stale: how.stale, VolumeStats: v})
		}
	}
}
