package main

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// The shape of the cluster: a namespace holds 30 Deployments of 10 replicas.
const (
	podsPerNode = 30
	replicas    = 10
	token       = "benchmark"
)

// A cluster consists of simulated kubelets and an API server that lists their nodes and pods.
type cluster struct {
	ca       *kubeletsim.Authority
	kubelets []*kubeletsim.Kubelet
	api      *httptest.Server
	created  metav1.Time

	changes     chan change                    // consumed by the single pod watch
	podWatch    watchTraffic                   // that of those changes
	generations []atomic.Int32                 // how often each pod was replaced, by node and then by app
	replaced    atomic.Int64                   // pods
	newest      atomic.Pointer[kubeletsim.Pod] // the last replacement
}

// A kubeletKind is what the simulated kubelets imitate.
type kubeletKind int

const (
	upstreamKubelets  kubeletKind = iota // before Kubernetes 1.37: they always send all series
	filteringKubelets                    // upstream's since 1.37: they send the requested series
	holdfastKubelets
)

func (k kubeletKind) String() string { return [...]string{"upstream", "upstream 1.37", "Holdfast"}[k] }

func startCluster(ctx context.Context, nodes int, kind kubeletKind) (*cluster, error) {
	c := &cluster{ca: kubeletsim.NewAuthority(), kubelets: make([]*kubeletsim.Kubelet, nodes), created: metav1.NewTime(time.Now().Add(-time.Hour))}
	c.changes = make(chan change)
	c.generations = make([]atomic.Int32, nodes*podsPerNode)
	var starts errgroup.Group
	starts.SetLimit(runtime.GOMAXPROCS(0))
	for node := range nodes {
		starts.Go(func() (err error) {
			c.kubelets[node], err = kubeletsim.Start(ctx, kubeletsim.Config{
				Name: nodeName(node), Token: token, Certificate: c.ca.Issue(nodeName(node), "127.0.0.1"), Pods: simulatedPods(node),
				Filter: kind == filteringKubelets, Compact: kind == holdfastKubelets,
			})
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

func simulatedPods(node int) (pods []kubeletsim.Pod) {
	for app := range podsPerNode {
		pods = append(pods, simulatedPod(node, app, 0))
	}
	return pods
}

// simulatedPod returns a node's pod of an app, after that has been replaced generation times.
func simulatedPod(node, app, generation int) kubeletsim.Pod {
	p := kubeletsim.Pod{
		Namespace: fmt.Sprintf("team-%04d", node/replicas), Name: fmt.Sprintf("%s-5d4f8c7b9d-%c%04d", appName(app), 'a'+generation%26, node),
		Containers: []string{"app", "proxy"},
	}
	if app%10 == 0 {
		p.Claim = fmt.Sprintf("data-%s-%05d", appName(app), node)
	}
	return p
}

// managedFields approximates those of a Deployment's pod: two managers, 2 KB in total. The text is realistic,
// because it decides how well a pod compresses.
var managedFields = func() []metav1.ManagedFieldsEntry {
	fields := func(names string) string {
		return `".":{},"f:` + strings.Join(strings.Fields(names), `":{},"f:`) + `":{}`
	}
	container := fields("image imagePullPolicy name terminationMessagePath terminationMessagePolicy") +
		`,"f:resources":{"f:limits":{` + fields("memory") + `},"f:requests":{` + fields("cpu memory") + `}}`
	spec := fmt.Sprintf(`{"f:metadata":{"f:generateName":{},"f:labels":{%s},"f:ownerReferences":{"k:{\"uid\":\"%s\"}":{}}},`+
		`"f:spec":{"f:containers":{"k:{\"name\":\"app\"}":{%[3]s},"k:{\"name\":\"proxy\"}":{%[3]s}},%[4]s}}`,
		fields("app pod-template-hash team"), uid(0), container,
		fields("dnsPolicy enableServiceLinks restartPolicy schedulerName securityContext terminationGracePeriodSeconds"))
	var conditions []string
	for kind := range strings.FieldsSeq("ContainersReady Initialized PodReadyToStartContainers PodScheduled Ready") {
		conditions = append(conditions, fmt.Sprintf(`"k:{\"type\":\"%s\"}":{%s}`, kind, fields("lastProbeTime lastTransitionTime observedGeneration status type")))
	}
	status := fmt.Sprintf(`{"f:status":{"f:conditions":{%s},%s}}`, strings.Join(conditions, ","),
		fields("containerStatuses hostIP hostIPs observedGeneration phase podIP podIPs startTime"))
	return []metav1.ManagedFieldsEntry{
		{Manager: "kube-controller-manager", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(spec)},
		{Manager: "kubelet", Operation: "Update", APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(status), Subresource: "status"},
	}
}()

// digest returns bytes that depend on i and do not compress.
func digest(i int) [sha256.Size]byte { return sha256.Sum256([]byte(strconv.Itoa(i))) }

func uid(i int) types.UID {
	d := digest(i)
	return types.UID(fmt.Sprintf("%x-%x-%x-%x-%x", d[:4], d[4:6], d[6:8], d[8:10], d[10:16]))
}

func (c *cluster) node(i int) *corev1.Node {
	n := c.kubelets[i].Node()
	n.UID, n.ResourceVersion, n.CreationTimestamp, n.ManagedFields = uid(i), resourceVersion, c.created, managedFields
	n.Labels[corev1.LabelOSStable], n.Labels[corev1.LabelArchStable] = "linux", "amd64"
	for app := range podsPerNode {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{image(app)}, SizeBytes: 1 << 27})
	}
	return n
}

func image(app int) string {
	return fmt.Sprintf("registry.example/%s@sha256:%x", appName(app), digest(app))
}

var resources = corev1.ResourceRequirements{
	Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("250m"), corev1.ResourceMemory: resource.MustParse("128Mi")},
	Limits:   corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("256Mi")},
}

// pod returns the ready Pod of a simulatedPod.
func (c *cluster) pod(node, app, generation int) *corev1.Pod {
	simulated, owner, image := simulatedPod(node, app, generation), appName(app)+"-5d4f8c7b9d", image(app)
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: simulated.Namespace, Name: simulated.Name, GenerateName: owner + "-", UID: uid((generation*len(c.kubelets)+node)*podsPerNode + app),
			ResourceVersion: resourceVersion, CreationTimestamp: c.created, ManagedFields: managedFields,
			Labels:          map[string]string{"app": appName(app), "pod-template-hash": "5d4f8c7b9d", "team": simulated.Namespace},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: owner, UID: uid(app), Controller: new(true)}},
		},
		Spec:   corev1.PodSpec{NodeName: nodeName(node), Volumes: simulated.Volumes()},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}
	for _, name := range simulated.Containers {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: name, Image: image, Resources: resources})
		p.Status.ContainerStatuses = append(p.Status.ContainerStatuses, corev1.ContainerStatus{
			Name: name, Image: image, ImageID: image, Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: c.created}},
		})
	}
	for _, kind := range [...]corev1.PodConditionType{corev1.PodScheduled, corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady} {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: c.created})
	}
	return p
}
