package metricsserver

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	metricsclient "k8s.io/metrics/pkg/client/clientset/versioned/typed/metrics/v1"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// awaitText waits until the result of get contains all texts, and lacks those prefixed with "!".
// Runs of white space count as one space.
func awaitText(t *testing.T, get func() string, texts ...string) {
	t.Helper()
	testkit.Eventually(t, "the expected output", func() error {
		got := get()
		for _, text := range texts {
			if bare, absent := strings.CutPrefix(text, "!"); strings.Contains(strings.Join(strings.Fields(got), " "), bare) == absent {
				return fmt.Errorf("want %q, got:\n%.3000s", text, got)
			}
		}
		return nil
	})
}

func testConfig(t *testing.T, api *rest.Config, kubelets *kubeletsim.Authority) Config {
	t.Helper()
	caFile := t.TempDir() + "/ca.crt"
	testkit.Must(t, os.WriteFile(caFile, kubelets.PEM(), 0o600))
	return Config{
		PipelineConfig: PipelineConfig{
			API: api, Kubelets: nodeclient.Config{UseNodeStatusPort: true, CAFile: caFile},
			Resolution: time.Second, VolumeResolution: time.Second, Timeout: time.Minute, MaxAge: time.Hour,
			Registry: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		},
		Serving: serving.Settings{Address: "127.0.0.1:0", RequestTimeout: 2 * time.Minute},
	}
}

func startServer(t *testing.T, cfg Config) *Server {
	t.Helper()
	s, err := New(t.Context(), cfg)
	testkit.Must(t, err)
	testkit.Run(t, s.Run)
	return s
}

func startKubelet(t *testing.T, ca *kubeletsim.Authority, name string, pods ...kubeletsim.Pod) *kubeletsim.Kubelet {
	t.Helper()
	k, err := kubeletsim.Start(t.Context(), kubeletsim.Config{Name: name, Pods: pods, Certificate: ca.Issue(name)})
	testkit.Must(t, err)
	t.Cleanup(k.Close)
	return k
}

// direct returns the credentials of config, for the server's own port.
func direct(s *Server, config *rest.Config) *rest.Config {
	config = rest.CopyConfig(config)
	config.Host, config.Insecure, config.CAFile, config.CAData, config.QPS = fmt.Sprint("https://127.0.0.1:", s.Port()), true, "", nil, -1
	return config
}

// page returns a function that returns the status and body at a path, or the error.
func page(config *rest.Config, path string) func() string {
	return func() string {
		client, err := rest.HTTPClientFor(config)
		if err != nil {
			return err.Error()
		}
		resp, err := client.Get(config.Host + path)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			return err.Error()
		}
		return resp.Status + "\n" + string(body)
	}
}

func podOn(node string, p kubeletsim.Pod) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, Labels: map[string]string{"app": p.Name}},
		Spec:       corev1.PodSpec{NodeName: node, TerminationGracePeriodSeconds: new(int64(0))},
	}
	for _, name := range p.Containers {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: name, Image: "none"})
	}
	pod.Spec.Volumes = p.Volumes()
	return pod
}

// startAlone runs a server against a fake API server that lists nodes and pods, then endlessly
// deletes and re-adds the last of each. It returns an administrator's access to the server.
func startAlone(t *testing.T, kubelets *kubeletsim.Authority, nodes, pods []metav1.Object) *rest.Config {
	t.Helper()
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		items, out := map[string][]metav1.Object{"/api/v1/nodes": nodes, "/api/v1/pods": pods}[r.URL.Path], json.NewEncoder(w)
		if r.URL.Path == probePath {
			w.WriteHeader(http.StatusServiceUnavailable) // no other replica is ready
			return
		}
		if r.URL.Query().Has("sendInitialEvents") {
			w.WriteHeader(http.StatusUnprocessableEntity) // as a server without streaming lists
			return
		}
		if !r.URL.Query().Has("watch") {
			_ = out.Encode(map[string]any{"metadata": metav1.ListMeta{ResourceVersion: "1"}, "items": items})
			return
		}
		for i := 0; len(items) > 1 && r.Context().Err() == nil; i++ {
			_ = out.Encode(map[string]any{"type": []string{"DELETED", "ADDED"}[i%2], "object": items[len(items)-1]})
			_ = http.NewResponseController(w).Flush()
			time.Sleep(10 * time.Millisecond)
		}
		<-r.Context().Done()
	}))
	t.Cleanup(api.Close)
	ca, err := pki.Open(pki.Config{Dir: t.TempDir()})
	testkit.Must(t, err)
	admin, err := ca.Issue(pki.Request{File: "admin", User: "admin", Groups: []string{"system:masters"}})
	testkit.Must(t, err)
	cfg, pair := testConfig(t, &rest.Config{Host: api.URL}, kubelets), admin.Pair()
	cfg.SkipLookup, cfg.Trust.ClientCAFile = true, ca.CertFile()
	cfg.Serving.Certificates = serving.Certificates{CertFile: pair.CertFile, KeyFile: pair.KeyFile}
	return direct(startServer(t, cfg), &rest.Config{TLSClientConfig: rest.TLSClientConfig{CertData: pair.Cert, KeyData: pair.Key}})
}

func TestReadyWithoutKubelets(t *testing.T) {
	t.Parallel()
	k := startKubelet(t, kubeletsim.NewAuthority(), "self-signed")
	admin := startAlone(t, kubeletsim.NewAuthority(), []metav1.Object{k.Node()}, nil)
	awaitText(t, page(admin, "/readyz"), "200 OK")
	awaitText(t, page(admin, "/apis/metrics.k8s.io/v1/nodes"), "503", "node self-signed cannot be scraped (UnknownCA)")
	awaitText(t, page(admin, "/apis/metrics.k8s.io/v1/nodes/self-signed"), "404", "UnknownCA")
}

func TestVolumeReaderSparesNodesWithoutClaims(t *testing.T) {
	t.Parallel()
	ca := kubeletsim.NewAuthority()
	db := kubeletsim.Pod{Namespace: "shop", Name: "db", Containers: []string{"db"}, Claim: "orders"}
	web := kubeletsim.Pod{Namespace: "shop", Name: "web", Containers: []string{"app"}}
	stateful := startKubelet(t, ca, "stateful", db)
	stateless := startKubelet(t, ca, "stateless", web)
	admin := startAlone(t, ca,
		[]metav1.Object{stateful.Node(), stateless.Node(), startKubelet(t, ca, "churning").Node()},
		[]metav1.Object{podOn("stateful", db), podOn("stateless", web), podOn("churning", kubeletsim.Pod{Namespace: "shop", Name: "job"})})
	awaitText(t, page(admin, "/apis/metrics.k8s.io/v1/pods"), `"name":"db"`, `"name":"web"`)

	awaitText(t, page(admin, v1alpha1.Path+"/volumemetrics"), `"name":"orders"`)
	scrapes := stateless.Scrapes()
	testkit.Until(t, "two more scrapes", func() bool { return stateless.Scrapes() >= scrapes+2 })
	if got := stateless.Summaries(); got != 0 {
		t.Errorf("the node without claims sent %d Summaries", got)
	}
	awaitText(t, page(admin, v1alpha1.Path+"/podstoragemetrics"), `"name":"web"`)
}

// TestHundredClients lists during scrapes and pod and node churn, for the race detector.
func TestHundredClients(t *testing.T) {
	t.Parallel()
	ca := kubeletsim.NewAuthority()
	var nodes, pods []metav1.Object
	var k *kubeletsim.Kubelet
	for i := range 10 {
		name := fmt.Sprint("node-", i)
		var running []kubeletsim.Pod
		for j := range 10 {
			running = append(running, kubeletsim.Pod{Namespace: fmt.Sprint("team-", j%3), Name: fmt.Sprint("pod-", i, "-", j), Containers: []string{"a", "b"}})
			pods = append(pods, podOn(name, running[j]))
		}
		k = startKubelet(t, ca, name, running...)
		nodes = append(nodes, k.Node())
	}
	admin := startAlone(t, ca, append(nodes, startKubelet(t, ca, "churning").Node()), pods)
	awaitText(t, func() string {
		return fmt.Sprint(strings.Count(page(admin, "/apis/metrics.k8s.io/v1/pods")(), "window"), " pods")
	}, "100 pods")

	until := k.Scrapes() + 3
	var clients sync.WaitGroup
	var lists atomic.Int64
	for i := range 100 {
		admin.AcceptContentTypes = []string{runtime.ContentTypeProtobuf, runtime.ContentTypeJSON}[i%2]
		client, err := metricsclient.NewForConfig(admin)
		testkit.Must(t, err)
		clients.Go(func() {
			for more := true; more; more = k.Scrapes() < until && lists.Add(1) < 5000 {
				if err := listWhole(t.Context(), client); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	clients.Wait()
}

func listWhole(ctx context.Context, client *metricsclient.MetricsV1Client) error {
	pods, err := client.PodMetricses("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	nodes, err := client.NodeMetricses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	switch {
	case len(pods.Items) < 99 || len(pods.Items) > 100:
		return fmt.Errorf("got %d pods, want 99 or 100", len(pods.Items))
	case len(nodes.Items) < 10:
		return fmt.Errorf("got %d nodes, want at least 10", len(nodes.Items))
	}
	for _, p := range pods.Items {
		switch {
		case len(p.Containers) != 2:
			return fmt.Errorf("pod %s: containers: got %v, want 2", p.Name, len(p.Containers))
		case p.Labels["app"] != p.Name:
			return fmt.Errorf("pod %s: label: got %q, want %q", p.Name, p.Labels["app"], p.Name)
		case p.Containers[1].Usage.Memory().Value() != kubeletsim.ContainerMemory:
			return fmt.Errorf("pod %s: memory: got %v, want %v", p.Name, p.Containers[1].Usage.Memory().Value(), kubeletsim.ContainerMemory)
		}
	}
	return nil
}
