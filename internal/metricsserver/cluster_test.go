//go:build full

package metricsserver

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"
	metricsv1beta1 "k8s.io/metrics/pkg/client/clientset/versioned/typed/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const metricsV1 = "/apis/metrics.k8s.io/v1"

// A cluster is a real control plane, simulated kubelets, and a Server between them.
type cluster struct {
	*controlplane.Test
	server   *Server
	admin    *rest.Config
	client   kubernetes.Interface
	kubelets map[string]*kubeletsim.Kubelet
	cutOff   atomic.Bool  // blocks the server's requests to the API server
	podLists atomic.Int64 // requested by the server
}

type transport func(*http.Request) (*http.Response, error)

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) { return t(r) }

func (c *cluster) tryKubectl(t *testing.T, stdin, line string) (string, error) {
	cmd := exec.CommandContext(t.Context(), "kubectl", append(strings.Fields(line), "--kubeconfig", c.Kubeconfig(), "--cache-dir", t.TempDir())...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("kubectl %s: %w: %s", line, err, out)
	}
	return string(out), err
}

// kubectl waits until a command's output matches texts, as in awaitText.
func (c *cluster) kubectl(t *testing.T, line string, texts ...string) {
	t.Helper()
	awaitText(t, func() string {
		out, _ := c.tryKubectl(t, "", line) // errors are matched too
		return out
	}, texts...)
}

// register routes a group version to the server, whose certificate must be signed by ca.
func (c *cluster) register(t *testing.T, group, version string, ca []byte) {
	t.Helper()
	_, err := c.tryKubectl(t, fmt.Sprintf(`
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: %[2]s.%[1]s}
spec: {group: %[1]s, version: %[2]s, groupPriorityMinimum: 100, versionPriority: 100, caBundle: %[3]s,
  service: {namespace: kube-system, name: metrics-server, port: %[4]d}}
`, group, version, base64.StdEncoding.EncodeToString(ca), c.server.Port()), "apply --server-side --validate=false -f -")
	testkit.Must(t, err)
	awaitText(t, page(c.admin, "/apis/"+group+"/"+version), "200 OK")
}

// aggregated returns the first response to a request that the API server forwards. After one slow
// availability probe, the API server rejects all requests until the next probe.
func aggregated[T any](t *testing.T, request func() (T, error)) (result T) {
	t.Helper()
	awaitText(t, func() string {
		var err error
		result, err = request()
		return fmt.Sprint("error: ", err)
	}, "error: <nil>")
	return result
}

func (c *cluster) runPod(t *testing.T, node string, p kubeletsim.Pod) {
	t.Helper()
	pods := c.client.CoreV1().Pods(p.Namespace)
	awaitText(t, func() string { // for the namespace's service account
		_, err := pods.Create(t.Context(), podOn(node, p), metav1.CreateOptions{})
		return fmt.Sprint(err)
	}, "<nil>")
	_, err := pods.Patch(t.Context(), p.Name, types.MergePatchType, []byte(`{"status":{"phase":"Running"}}`), metav1.PatchOptions{}, "status")
	testkit.Must(t, err)
}

const serviceName = "metrics-server.kube-system.svc"

func TestCluster(t *testing.T) {
	testenv.Need(t, "kubectl")
	t.Parallel()
	c := &cluster{Test: controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.APIServer:         {"--enable-aggregator-routing=false"},
		controlplane.ControllerManager: {"--controllers=*,-node-lifecycle-controller"},
	}})}
	var err error
	c.client = c.Admin()
	c.admin, err = c.Config(c.Kubeconfig())
	testkit.Must(t, err)
	kubeconfig, err := c.Client("metrics-server", "metrics-server")
	testkit.Must(t, err)
	api, err := c.Config(kubeconfig)
	testkit.Must(t, err)
	api.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return transport(func(r *http.Request) (*http.Response, error) {
			if c.cutOff.Load() {
				return nil, errors.New("cut off")
			}
			if r.URL.Path == "/api/v1/pods" && r.URL.Query().Has("sendInitialEvents") {
				c.podLists.Add(1)
			}
			return next.RoundTrip(r)
		})
	})
	ca := kubeletsim.NewAuthority()
	cfg := testConfig(t, api, ca)
	cfg.Kubelets.REST, cfg.History = &rest.Config{}, true
	certFile, keyFile, err := c.Serving("metrics-serving", "metrics", serviceName)
	testkit.Must(t, err)
	cfg.Serving.Certificates = serving.Certificates{CertFile: certFile, KeyFile: keyFile}
	c.cutOff.Store(true)
	c.server = startServer(t, cfg)
	c.kubelets = map[string]*kubeletsim.Kubelet{
		"n1": startKubelet(t, ca, "n1", simulated("web"), simulated("late")),
		"n2": startKubelet(t, ca, "n2", database()),
		"n3": startKubelet(t, kubeletsim.NewAuthority(), "n3"),
	}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"it listens before it has data", c.testStart},
		{"upstream's one APIService", c.testUpstreamManifests},
		{"kubectl", c.testKubectl},
		{"discovery and OpenAPI", c.testDiscovery},
		{"usage, history and watch", c.testUsage},
		{"the queries of autoscalers", c.testAutoscalers},
		{"the VPA's recommender", c.testRecommender},
		{"authorization", c.testAccess},
		{"events and series", c.testObservability},
		{"API server gone and back with watches expired", c.testOutage},
		{"certificate replaced", c.testCertificate},
		{"aggregator rejected", c.testRejectedAggregator},
	} {
		if !t.Run(step.name, step.run) {
			return // each step builds on the previous ones
		}
	}
}

func simulated(name string) kubeletsim.Pod {
	return kubeletsim.Pod{Namespace: "default", Name: name, Containers: []string{"app", "proxy"}}
}

func database() kubeletsim.Pod {
	return kubeletsim.Pod{Namespace: "shop", Name: "db", Containers: []string{"db"}, Claim: "orders"}
}

func (c *cluster) testStart(t *testing.T) {
	const common = "200 OK [+]ping ok [+]log ok [+]poststarthook/max-in-flight-filter ok [+]poststarthook/storage-object-count-tracker-hook ok "
	anonymous := direct(c.server, &rest.Config{})
	awaitText(t, page(anonymous, "/livez?verbose"), common+"[+]metric-collection-timely ok [+]metadata-informer-sync ok livez check passed")
	awaitText(t, page(anonymous, "/readyz"), "500", "[-]metric-storage-ready failed", "pods cannot be listed: the API server is unavailable")
	c.cutOff.Store(false)
	awaitText(t, page(anonymous, "/readyz"), "allow this server to list and watch nodes")

	_, err := c.tryKubectl(t, "", "create --validate=false -f testdata/cluster.yaml")
	testkit.Must(t, err)
	for _, k := range c.kubelets {
		node := k.Node()
		node.Status.NodeInfo.Swap = &corev1.NodeSwapStatus{Capacity: new(int64(4 * kubeletsim.NodeSwap))}
		_, err := c.client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
		testkit.Must(t, err)
	}
	c.runPod(t, "n1", simulated("web"))
	c.runPod(t, "n2", database())
	c.runPod(t, "n3", simulated("dark"))
	awaitText(t, page(anonymous, "/readyz?verbose"),
		common+"[+]metric-storage-ready ok [+]metric-informer-sync ok [+]metadata-informer-sync ok [+]shutdown ok readyz check passed")
}

// status returns the output of `holdfast metrics status`.
func (c *cluster) status(t *testing.T) func() string {
	return func() string {
		var out strings.Builder
		nodes, err := top.New(c.client.CoreV1()).Scrapes(t.Context(), "")
		if err == nil {
			err = top.PrintScrapes(&out, nodes, cli.Wide, time.Now())
		}
		return fmt.Sprint(err, "\n", &out)
	}
}

func (c *cluster) testUpstreamManifests(t *testing.T) {
	awaitText(t, c.status(t), "this needs Holdfast's metrics server")
	c.register(t, "metrics.k8s.io", "v1beta1", c.CA())
	c.kubectl(t, "top pod web", "m 200Mi")
	awaitText(t, c.status(t), "n1 OK", "n2 OK", "UnknownCA: n3", "Remedy: ")
}

func (c *cluster) testKubectl(t *testing.T) {
	c.register(t, "metrics.k8s.io", "v1", c.CA())
	c.register(t, "metrics.holdfast.dev", "v1alpha1", c.CA())
	c.kubectl(t, "top nodes --show-swap -v=6", metricsV1+"/nodes", "50% 12288Mi 18% 64Mi 25%", "n3 <unknown>")
	c.kubectl(t, "top pods -A --containers --show-swap -l app!=db", "default web proxy 124m 100Mi 1Mi", "!shop")
	c.kubectl(t, "top pod dark", "node n3 is not being scraped (UnknownCA)")
	c.kubectl(t, "get podmetrics,volumemetrics,podstoragemetrics,nodescrapes -A -o wide", "NAME CPU MEMORY WINDOW", "/orders 1.0Gi 10Gi 10% db", "/n1 OK")
	c.kubectl(t, "get pods,nodes", "pod/web 0/2 Running", "node/n1 Ready") // not shadowed
}

func (c *cluster) testDiscovery(t *testing.T) {
	for _, legacy := range []bool{false, true} {
		client := discovery.NewDiscoveryClientForConfigOrDie(direct(c.server, c.admin))
		client.UseLegacyDiscovery = legacy
		groups, resources, err := client.ServerGroupsAndResources()
		testkit.Must(t, err)
		if len(resources) != 3 || groups[len(groups)-2].PreferredVersion.GroupVersion != "metrics.k8s.io/v1" {
			t.Errorf("legacy %v: got %v and %v", legacy, groups, resources)
		}
	}
	c.kubectl(t, "explain podmetrics.containers", "usage <map[string]string>", "working set")
	c.kubectl(t, "explain volumemetrics --output plaintext-openapiv2", "usedBytes <integer>")
}

func (c *cluster) testAutoscalers(t *testing.T) {
	client := metricsv1beta1.NewForConfigOrDie(c.admin)
	all := aggregated(t, func() (*v1beta1.PodMetricsList, error) {
		return client.PodMetricses(metav1.NamespaceAll).List(t.Context(), metav1.ListOptions{})
	})
	var got []string
	for _, pod := range all.Items {
		for _, container := range pod.Containers {
			got = append(got, pod.Namespace+"/"+pod.Name+"/"+container.Name)
			switch u := container.Usage; {
			case u.Cpu().IsZero():
				t.Errorf("%s/%s: the CPU usage is zero", pod.Name, container.Name)
			case u.Memory().Value() != kubeletsim.ContainerMemory:
				t.Errorf("%s/%s: memory: got %v, want %v", pod.Name, container.Name, u.Memory().Value(), kubeletsim.ContainerMemory)
			case pod.Window.Duration <= 0:
				t.Errorf("%s/%s: the window is %v, want a positive one", pod.Name, container.Name, pod.Window.Duration)
			case time.Since(pod.Timestamp.Time).Abs() > time.Hour:
				t.Errorf("%s/%s: the timestamp %v is not within an hour of now", pod.Name, container.Name, pod.Timestamp)
			}
		}
	}
	if strings.Join(got, " ") != "default/web/app default/web/proxy shop/db/db" || all.ResourceVersion == "" {
		t.Errorf("got %q at version %q", got, all.ResourceVersion)
	}
	// The HPA lists by namespace and selector. Informers try a streaming list first.
	if some, err := client.PodMetricses("shop").List(t.Context(), metav1.ListOptions{LabelSelector: "app=db"}); err != nil || len(some.Items) != 1 {
		t.Errorf("by selector: %v, %v", some, err)
	}
	streaming := metav1.ListOptions{SendInitialEvents: new(true), ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan}
	if _, err := client.PodMetricses("").Watch(t.Context(), streaming); !apierrors.IsMethodNotSupported(err) {
		t.Errorf("watch: %v", err)
	}
}

func (c *cluster) testAccess(t *testing.T) {
	token, err := c.client.CoreV1().ServiceAccounts("shop").CreateToken(t.Context(), "reader", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	testkit.Must(t, err)
	reader := rest.AnonymousClientConfig(c.admin)
	reader.BearerToken = token.Status.Token
	const own = metricsV1 + "/namespaces/shop/pods?labelSelector=app"
	for _, config := range []*rest.Config{reader, direct(c.server, reader)} {
		awaitText(t, page(config, own), "200 OK", `"name":"db"`)
	}
	for _, path := range []string{metricsV1 + "/namespaces/default/pods/web", metricsV1 + "/nodes", "/metrics", "/metrics/storage"} {
		if got, want := page(direct(c.server, reader), path)(), page(reader, path)(); got != want || !strings.HasPrefix(got, "403") {
			t.Errorf("got %s, and kube-apiserver's own denial is %s", got, want)
		}
	}
	awaitText(t, page(direct(c.server, &rest.Config{}), own), "403", "system:anonymous")
	awaitText(t, page(direct(c.server, &rest.Config{BearerToken: "forged"}), own), "401")
	c.kubectl(t, "top pod -n shop --as system:serviceaccount:shop:reader", "m 100Mi")

	// `holdfast top volumes` as a user without access to kubelets.
	report := aggregated(t, func() (*top.Report, error) {
		return top.New(kubernetes.NewForConfigOrDie(reader).CoreV1()).Volumes(t.Context(), top.Scope{Namespace: "shop"})
	})
	switch v := report.Volumes; {
	case len(v) != 1:
		t.Errorf("got the volumes %+v, want one", v)
	case v[0].PVCRef.Name != "orders":
		t.Errorf("claim: got %q, want orders", v[0].PVCRef.Name)
	case v[0].NodeName != "n2":
		t.Errorf("node: got %q, want n2", v[0].NodeName)
	case *v[0].UsedBytes != kubeletsim.VolumeUsed:
		t.Errorf("used bytes: got %v, want %v", *v[0].UsedBytes, kubeletsim.VolumeUsed)
	}
}

func (c *cluster) testObservability(t *testing.T) {
	c.kubelets["n2"].ShiftClock(time.Minute)
	c.kubectl(t, "describe node n2", "Warning ClockSkew")
	awaitText(t, page(direct(c.server, c.admin), "/metrics/storage"), `persistentvolumeclaim="orders"`, `pod="db"`)
	awaitText(t, page(direct(c.server, c.admin), "/metrics"), `node="n3"`, `!"shop"`,
		"metrics_server_api_metric_freshness_seconds_count", "!freshness_seconds_count 0", "rest_client_requests_total", "process_cpu_seconds_total")
}

func (c *cluster) testOutage(t *testing.T) {
	admin, cp := direct(c.server, c.admin), c.In(t)
	c.cutOff.Store(true)
	lists := c.podLists.Load()
	// A new watch cache starts at etcd's revision; advance that beyond every watch.
	testkit.Must(t, c.client.CoreV1().ServiceAccounts("shop").Delete(t.Context(), "reader", metav1.DeleteOptions{}))
	cp.Kill(controlplane.APIServer)
	scrapes := c.kubelets["n1"].Scrapes()
	awaitText(t, func() string { return fmt.Sprint(c.kubelets["n1"].Scrapes() > scrapes+1) }, "true")
	awaitText(t, page(admin, "/readyz"), "200 OK")
	awaitText(t, page(admin, metricsV1+"/pods"), `"name":"web"`)

	cp.Resume(controlplane.APIServer)
	c.runPod(t, "n1", simulated("late"))
	testkit.Must(t, c.client.CoreV1().Pods("default").Delete(t.Context(), "web", metav1.DeleteOptions{}))
	testkit.Must(t, c.client.CoreV1().Nodes().Delete(t.Context(), "n3", metav1.DeleteOptions{}))
	c.cutOff.Store(false)
	awaitText(t, page(c.admin, metricsV1+"/pods"), `"name":"late"`, `"name":"db"`, `!"name":"web"`)
	awaitText(t, page(admin, "/metrics"), `node="n1"`, `!node="n3"`)
	if c.podLists.Load() == lists {
		t.Error("the watch of pods did not expire")
	}
}

func (c *cluster) testCertificate(t *testing.T) {
	ca, err := pki.Open(pki.Config{Dir: t.TempDir()})
	testkit.Must(t, err)
	leaf, err := ca.Issue(pki.Request{File: "next", User: "metrics", Names: []string{serviceName}})
	testkit.Must(t, err)
	files := c.server.cfg.Serving.Certificates
	testkit.Must(t, os.WriteFile(files.CertFile, leaf.Pair().Cert, 0o600))
	testkit.Must(t, os.WriteFile(files.KeyFile, leaf.Pair().Key, 0o600))
	strict := direct(c.server, c.admin)
	strict.Insecure, strict.CAData, strict.ServerName = false, ca.CertPEM(), serviceName
	awaitText(t, page(strict, "/livez"), "200 OK")
	c.register(t, "metrics.k8s.io", "v1", ca.CertPEM())
	c.kubectl(t, "top pod late", "m 200Mi")
}

// testRejectedAggregator routes the API to a server that trusts the wrong CA for the front proxy.
func (c *cluster) testRejectedAggregator(t *testing.T) {
	cfg := testConfig(t, c.admin, kubeletsim.NewAuthority())
	cfg.Trust.FrontProxyCAFile = cfg.Kubelets.CAFile
	cfg.Serving.Certificates.Dir = t.TempDir()
	port := startServer(t, cfg).Port()
	for _, name := range []string{"v1beta1.metrics.k8s.io", "v1alpha1.metrics.holdfast.dev"} {
		const patch = `patch apiservice %s --type=merge -p {"spec":{"caBundle":null,"insecureSkipTLSVerify":true,"service":{"port":%d}}}`
		c.kubectl(t, fmt.Sprintf(patch, name, port), "patched")
		c.kubectl(t, "get apiservice "+name, "FailedDiscoveryCheck")
	}
	awaitText(t, c.status(t), "rejects the certificate of the API server's front proxy")
}
