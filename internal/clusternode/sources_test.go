package clusternode

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	defaults "github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func podManifest(name, fields string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec: {%s containers: [{name: c, image: i}]}\n", name, fields)
}

// fakeRunner sends the names of the directory's pods.
type fakeRunner chan []string

func (r fakeRunner) SetManifests(docs []manifest.Document) {
	var names []string
	for _, d := range docs {
		names = append(names, d.Key.Name)
	}
	r <- names
}

func (fakeRunner) SetURLManifests([]manifest.Document) {}

func (fakeRunner) CheckManifest(d manifest.Document) []manifest.Problem {
	return kubelet.NewClusterCheck("n", "file", nil)(d)
}

func (r fakeRunner) CheckURLManifest(d manifest.Document) []manifest.Problem {
	return r.CheckManifest(d)
}

// newSourcesNode returns a node whose root directory has been locked once.
func newSourcesNode(t *testing.T, files map[string]string) *Node {
	t.Helper()
	k := defaults.Default()
	k.StaticPodPath, k.PodLogsDir = t.TempDir(), t.TempDir()
	for name, text := range files {
		testkit.Must(t, os.WriteFile(filepath.Join(k.StaticPodPath, name), []byte(text), 0o644))
	}
	n := &Node{cfg: Config{Kubelet: &k, Root: t.TempDir(), Name: "n"}, log: slog.New(slog.DiscardHandler), metrics: prometheus.NewRegistry()}
	testkit.Must(t, n.createDirs())
	release, err := preflight.LockRootDir(t.Context(), n.cfg.Root)
	testkit.Must(t, err)
	testkit.Must(t, release())
	return n
}

func TestStaticPodFiles(t *testing.T) {
	for name, test := range map[string]struct {
		flag string
		want []string
	}{
		"the default":  {want: []string{"etcd", "proxy"}},
		"all":          {flag: AllFiles, want: []string{"etcd", "proxy"}},
		"by extension": {flag: FilesByExtension, want: []string{"etcd"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSourcesNode(t, map[string]string{
				"etcd.yaml": podManifest("etcd", ""), "proxy.manifest": podManifest("proxy", ""), "old.yaml.bak": podManifest("old", ""),
			})
			n.cfg.StaticPodFiles = test.flag
			runner := make(fakeRunner, 1)
			testkit.Must(t, n.wireSources(runner, nil))
			testkit.Run(t, n.manifests.Run)
			if diff := cmp.Diff(<-runner, test.want); diff != "" {
				t.Errorf("pods (-got +want):\n%s", diff)
			}
			if got := n.manifests.State().Problems; len(got) > 0 {
				t.Errorf("got the problems %v", got)
			}
		})
	}
}

func TestRejectedManifestGetsEvent(t *testing.T) {
	events := make(chan string, 10) // more than the test causes
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/pods" {
			fmt.Fprint(w, podManifest("remote", "colour: red,"))
			return
		}
		body, _ := io.ReadAll(r.Body) // a truncated event fails the comparison
		events <- r.Method + " " + r.URL.Path + " " + string(body)
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"apiVersion": "v1", "kind": "Event"}`)
	}))
	t.Cleanup(server.Close)
	client, err := kubeapi.New(&rest.Config{Host: server.URL})
	testkit.Must(t, err)
	wantEvent := func(parts ...string) {
		t.Helper()
		got := <-events
		for _, part := range append(parts, "POST /api/v1/namespaces/default/events", "Node") {
			if !strings.Contains(got, part) {
				t.Errorf("got %q, want %q in it", got, part)
			}
		}
	}

	n := newSourcesNode(t, map[string]string{"web.yaml": podManifest("web", "serviceAccountName: web,")})
	n.cfg.Kubelet.StaticPodURL = server.URL + "/pods"
	testkit.Must(t, n.wireSources(make(fakeRunner, 10), client))
	testkit.Run(t, n.events.Run)
	testkit.Run(t, n.manifests.Run)
	wantEvent("Warning", "FailedValidation", "web.yaml:4", "may not reference")
	testkit.Must(t, os.Remove(filepath.Join(n.cfg.Kubelet.StaticPodPath, "web.yaml")))
	wantEvent("Normal", "ManifestHealed", "web.yaml")
	testkit.Run(t, n.url.Run)
	wantEvent("Warning", "InvalidManifest", "colour: ignored")
}

// A pod with an unknown field runs, but an edit that adds such a field does not replace it.
func TestUnknownFields(t *testing.T) {
	n := newSourcesNode(t, map[string]string{"web.yaml": podManifest("web", "colour: red,")})
	file := filepath.Join(n.cfg.Kubelet.StaticPodPath, "web.yaml")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		text, _ := os.ReadFile(file) // an empty response fails the comparison
		_, _ = w.Write(text)
	}))
	t.Cleanup(server.Close)
	n.cfg.Kubelet.StaticPodURL = server.URL

	for _, step := range []struct {
		fields, want string
		problems     int
	}{
		{"colour: red, hostname: a,", `"hostname":"a"`, 0},
		{"colour: red, hostname: b,", `"hostname":"b"`, 0},
		{"colour: red, hostnme: c,", `"hostname":"b"`, 1},
	} {
		// Each subtest is one run of the agent.
		t.Run(step.fields, func(t *testing.T) {
			testkit.Must(t, os.WriteFile(file, []byte(podManifest("web", step.fields)), 0o644))
			n.metrics = prometheus.NewRegistry()
			testkit.Must(t, n.wireSources(make(fakeRunner, 10), nil))
			testkit.Run(t, n.manifests.Run)
			testkit.Run(t, n.url.Run)
			applies := func(docs []manifest.Document, problems []manifest.Problem) bool {
				return len(docs) == 1 && strings.Contains(string(docs[0].Written), step.want) && len(problems) == step.problems
			}
			testkit.Until(t, "both sources have "+step.want, func() bool {
				dir, url := n.manifests.State(), n.url.State()
				return applies(dir.Documents, dir.Problems) && applies(url.Documents, url.Problems)
			})
		})
	}
}
