package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// The shape of the cluster: a namespace holds 30 Deployments of 10 replicas.
const (
	podsPerNode      = 30
	containersPerPod = 2
	replicas         = 10
	token            = "benchmark"
)

// A cluster consists of simulated kubelets and an API server that lists their nodes and pods.
type cluster struct {
	ca       *kubeletsim.Authority
	kubelets []*kubeletsim.Kubelet
	api      *httptest.Server
	created  metav1.Time

	changes     chan *corev1.Pod // consumed by the single pod watch
	changeBytes atomic.Int64     // total size of the pods sent for those changes
}

func startCluster(ctx context.Context, nodes int) (*cluster, error) {
	c := &cluster{ca: kubeletsim.NewAuthority(), kubelets: make([]*kubeletsim.Kubelet, nodes), created: metav1.NewTime(time.Now().Add(-time.Hour))}
	c.changes = make(chan *corev1.Pod)
	var starts errgroup.Group
	starts.SetLimit(runtime.GOMAXPROCS(0))
	for node := range nodes {
		starts.Go(func() (err error) {
			cfg := kubeletsim.Config{Name: nodeName(node), Token: token, Certificate: c.ca.Issue(nodeName(node), "127.0.0.1")}
			for app := range podsPerNode {
				cfg.Pods = append(cfg.Pods, simulatedPod(node, app))
			}
			c.kubelets[node], err = kubeletsim.Start(ctx, cfg)
			return err
		})
	}
	if err := starts.Wait(); err != nil {
		c.close()
		return nil, fmt.Errorf("start kubelets (each takes two open files): %w", err)
	}
	c.api = httptest.NewUnstartedServer(c.handler())
	c.api.EnableHTTP2 = true
	c.api.TLS = &tls.Config{Certificates: []tls.Certificate{*c.ca.Issue("127.0.0.1")}}
	c.api.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	c.api.StartTLS()
	return c, nil
}

func (c *cluster) close() {
	if c.api != nil {
		c.api.Close()
	}
	for _, k := range c.kubelets {
		if k != nil {
			k.Close()
		}
	}
}

func (c *cluster) scrapes() (n int) {
	for _, k := range c.kubelets {
		n += k.Scrapes()
	}
	return n
}

func nodeName(node int) string { return fmt.Sprintf("node-%05d", node) }

func appName(app int) string { return fmt.Sprintf("service-%02d", app) }

func simulatedPod(node, app int) kubeletsim.Pod {
	p := kubeletsim.Pod{
		Namespace: fmt.Sprintf("team-%04d", node/replicas), Name: fmt.Sprintf("%s-5d4f8c7b9d-%05d", appName(app), node),
		Containers: []string{"app", "proxy"},
	}
	if app%10 == 0 {
		p.Claim = "data-" + p.Name
	}
	return p
}

// managedFields approximates those of a Deployment's pod: two managers, 2 KB in total.
var managedFields = func() []metav1.ManagedFieldsEntry {
	fields := metav1.NewFieldsV1(`{"f:` + strings.Repeat("x", 1000) + `":{}}`)
	return []metav1.ManagedFieldsEntry{
		{Manager: "kube-controller-manager", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: fields},
		{Manager: "kubelet", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: fields, Subresource: "status"},
	}
}()

func uid(i int) types.UID { return types.UID(fmt.Sprintf("00000000-0000-4000-8000-%012d", i)) }

func (c *cluster) node(i int) *corev1.Node {
	n := c.kubelets[i].Node()
	n.UID, n.ResourceVersion, n.CreationTimestamp, n.ManagedFields = uid(i), resourceVersion, c.created, managedFields
	n.Labels[corev1.LabelOSStable], n.Labels[corev1.LabelArchStable] = "linux", "amd64"
	for app := range podsPerNode {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{image(app)}, SizeBytes: 1 << 27})
	}
	return n
}

func image(app int) string { return fmt.Sprintf("registry.example/%s@sha256:%064d", appName(app), app) }

func (c *cluster) pod(i int) *corev1.Pod {
	node, app := i/podsPerNode, i%podsPerNode
	simulated, owner, image := simulatedPod(node, app), appName(app)+"-5d4f8c7b9d", image(app)
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: simulated.Namespace, Name: simulated.Name, GenerateName: owner + "-", UID: uid(i),
			ResourceVersion: resourceVersion, CreationTimestamp: c.created, ManagedFields: managedFields,
			Labels:          map[string]string{"app": appName(app), "pod-template-hash": "5d4f8c7b9d", "team": simulated.Namespace},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: owner, UID: uid(app), Controller: new(true)}},
		},
		Spec:   corev1.PodSpec{NodeName: nodeName(node)},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}
	for _, name := range simulated.Containers {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: name, Image: image})
		p.Status.ContainerStatuses = append(p.Status.ContainerStatuses, corev1.ContainerStatus{Name: name, Image: image, ImageID: image, Ready: true})
	}
	return p
}
