package scraping

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/replicas"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	// replicaVariable makes the test binary run as the replica of that name.
	replicaVariable = "HOLDFAST_TEST_REPLICA"
	replicaPeriod   = time.Second
	sharedNodes     = 60
	user            = "metrics-server" // and the name of the Lease
)

// runReplica runs a metrics server with a shorter period than the flags allow, on an inherited
// listener.
func runReplica(name, kubeconfig, caFile string) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	listener, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		return err
	}
	pipeline, err := metricsserver.NewPipeline(metricsserver.PipelineConfig{
		API: config, Kubelets: nodeclient.Config{CAFile: caFile, UseNodeStatusPort: true},
		Resolution: replicaPeriod, VolumeResolution: 2 * replicaPeriod, Timeout: 10 * time.Second, MaxAge: time.Minute,
		Peers:    replicas.Settings{Name: name, Lease: types.NamespacedName{Namespace: metav1.NamespaceSystem, Name: user}},
		Registry: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	parser := request.RequestInfoFactory{APIPrefixes: sets.NewString("apis")}
	handler := func(w http.ResponseWriter, r *http.Request) {
		info, _ := parser.NewRequestInfo(r) // the test's paths are valid
		pipeline.API.ServeHTTP(w, r.WithContext(request.WithRequestInfo(r.Context(), info)))
	}
	go func() { panic(http.Serve(listener, http.HandlerFunc(handler))) }()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return pipeline.Run(ctx)
}

type replica struct {
	*exec.Cmd
	name, url, logFile string
}

func startReplica(t *testing.T, name string, args ...string) *replica {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(t, err)
	socket, err := listener.File()
	check(t, err)
	defer socket.Close()
	check(t, listener.Close())
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	defer log.Close()
	r := &replica{exec.CommandContext(t.Context(), os.Args[0], args...), name, "http://" + listener.Addr().String(), log.Name()}
	r.Env, r.ExtraFiles, r.Stderr = []string{replicaVariable + "=" + name}, []*os.File{socket}, log
	r.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(t, r.Start())
	t.Cleanup(func() {
		if err := r.Wait(); t.Failed() {
			t.Logf("%s: %v\n%s", name, err, r.log())
		}
	})
	return r
}

func (r *replica) log() string {
	text, _ := os.ReadFile(r.logFile)
	return string(text)
}

func (r *replica) get(path string, into any) error {
	response, err := http.Get(r.url + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(into)
}

// serveAll returns the condition that each replica serves correct usage for every pod, sampled
// after since.
func serveAll(since time.Time, all ...*replica) func() error {
	return func() error {
		for _, r := range all {
			var list v1beta1.PodMetricsList
			if err := r.get("/apis/metrics.k8s.io/v1beta1/pods", &list); err != nil {
				return err
			}
			if len(list.Items) != sharedNodes {
				return fmt.Errorf("%s serves %d pods", r.name, len(list.Items))
			}
			for _, p := range list.Items {
				if p.Timestamp.Time.Before(since) || !isSimulatedUsage(p.Containers[0].Usage.Cpu().AsApproximateFloat64()) {
					return fmt.Errorf("%s serves %v", r.name, &p)
				}
			}
		}
		return nil
	}
}

// share returns the condition that each node was last scraped by exactly one replica, that the
// replicas agree on which, and that none is idle.
func share(all ...*replica) func() error {
	return func() error {
		scrapers, total := map[string]string{}, 0
		for _, r := range all {
			var list struct{ Items []v1alpha1.NodeScrape }
			if err := r.get(v1alpha1.Path+"/"+v1alpha1.NodeScrapes, &list); err != nil {
				return err
			}
			own := 0
			for _, n := range list.Items {
				scraper := n.Status.Replica
				if scraper == "" {
					scraper, own = r.name, own+1
				}
				if other, ok := scrapers[n.Name]; ok && other != scraper {
					return fmt.Errorf("%s is scraped by %s and by %s", n.Name, other, scraper)
				}
				scrapers[n.Name] = scraper
			}
			if total += own; own == 0 {
				return fmt.Errorf("%s scrapes nothing", r.name)
			}
		}
		if total != sharedNodes {
			return fmt.Errorf("%d nodes are scraped", total)
		}
		return nil
	}
}

func grant(t *testing.T, c *controlplane.Test, name string, rule rbacv1.PolicyRule) {
	rbac, meta := c.Admin().RbacV1(), metav1.ObjectMeta{Name: name}
	_, err := rbac.ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{rule}}, metav1.CreateOptions{})
	check(t, err)
	_, err = rbac.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: user}},
	}, metav1.CreateOptions{})
	check(t, err)
}

func addNode(t *testing.T, c *controlplane.Test, node *corev1.Node) {
	_, err := c.Admin().CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	check(t, err)
	pods := c.Admin().CoreV1().Pods(metav1.NamespaceDefault)
	testkit.Eventually(t, "the pod is created", func() error { // once there is a service account
		_, err := pods.Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: node.Name},
			Spec:       corev1.PodSpec{NodeName: node.Name, Containers: []corev1.Container{{Name: "app", Image: "app"}}},
		}, metav1.CreateOptions{})
		return err
	})
	_, err = pods.Patch(t.Context(), node.Name, types.MergePatchType, []byte(`{"status":{"phase":"Running"}}`), metav1.PatchOptions{}, "status")
	check(t, err)
}
