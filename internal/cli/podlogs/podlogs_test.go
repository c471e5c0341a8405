package podlogs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func decode(t *testing.T, document string) runtime.Object {
	t.Helper()
	object, _, err := scheme.Codecs.UniversalDeserializer().Decode([]byte("---\n"+document), nil, nil)
	if err != nil {
		t.Fatalf("%s: %v", document, err)
	}
	return object
}

// A node serves the whole current log of each pod, and then closes the stream.
type node struct {
	mu   sync.Mutex // guards the fields below
	pods []*v1.Pod
	logs map[string]string
	down bool
	last bool
}

func (n *node) RoundTrip(r *http.Request) (*http.Response, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.down {
		return nil, errors.New("the node is down")
	}
	parts := strings.Split(r.URL.Path, "/")
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(n.logs[parts[len(parts)-2]]))}, nil
}

func (n *node) list(context.Context) ([]*v1.Pod, bool, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.pods, n.last, nil
}

// change applies f, and lets the reader see the result twice.
func (n *node) change(f func()) {
	n.mu.Lock()
	f()
	n.mu.Unlock()
	time.Sleep(2*pollInterval + time.Millisecond)
	synctest.Wait()
}

func TestFollowsRestartsRolloutsAndOutages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := func(name, run, state string) *v1.Pod {
			return decode(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: ns, uid: %[1]s},
				status: {containerStatuses: [{name: c, containerID: %q, state: {%s: {}}}]}}`, name, run, state)).(*v1.Pod)
		}
		line := func(second int, text string) string { return fmt.Sprintf("2026-01-01T00:00:%02dZ %s\n", second, text) }
		n := &node{pods: []*v1.Pod{pod("a", "1", "running")}, logs: map[string]string{"a": line(1, "one")}}
		client, err := corev1.NewForConfig(&rest.Config{Host: "http://node.test", Transport: n, QPS: -1})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		done := make(chan error, 1)
		go func() {
			done <- Read(t.Context(), Config{
				Client: client, Pods: n.list, Follow: true, MaxLine: 100,
				Emit:      func(l Line) error { got = append(got, l.Pod+" "+l.Text); return nil },
				Warn:      func(error) { got = append(got, "warning") },
				Recovered: func() { got = append(got, "recovered") },
			})
		}()
		n.change(func() {})
		n.change(func() { n.down, n.logs["a"] = true, line(1, "one")+line(2, "during the outage") })
		n.change(func() { n.down = false })
		n.change(func() { n.pods, n.logs["a"] = []*v1.Pod{pod("a", "2", "running")}, line(3, "restarted") })
		n.change(func() { n.pods = []*v1.Pod{pod("b", "", "waiting")} })
		n.change(func() {
			n.pods, n.logs["b"], n.last = []*v1.Pod{pod("b", "3", "terminated")}, line(2, "replaced"), true
		})
		if err := <-done; err != nil {
			t.Error(err)
		}
		if diff := cmp.Diff([]string{"a one", "warning", "a during the outage", "recovered", "a restarted", "b replaced"}, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestFind(t *testing.T) {
	pod := func(name, meta string) runtime.Object {
		return decode(t, fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: ns, %s}, spec: {nodeName: n1}}", name, meta))
	}
	owner := func(kind, name string) string {
		return fmt.Sprintf("ownerReferences: [{kind: %s, name: %s, uid: %[2]s, controller: true}]", kind, name)
	}
	client := fake.NewSimpleClientset(
		pod("web-1-a", "labels: {pod-template-hash: a1}, "+owner("ReplicaSet", "web-a1")),
		pod("web-2-a", "labels: {pod-template-hash: b2}, "+owner("ReplicaSet", "web-b2")),
		pod("db-0", owner("StatefulSet", "db")), pod("db", ""),
		pod("proxy-n1", "annotations: {kubernetes.io/config.mirror: x}, "+owner("Node", "n1")),
		pod("backup-1-a", owner("Job", "backup-1")),
		decode(t, "{apiVersion: batch/v1, kind: Job, metadata: {name: backup-1, namespace: ns, uid: backup-1, "+owner("CronJob", "backup")+"}}"),
		decode(t, "{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: other}}"),
	)
	exits := []journal.Exit{
		{Namespace: "ns", Pod: "gone-n1", Owners: []journal.Owner{{Kind: "Pod", Name: "gone"}}},
		{Namespace: "other", Pod: "report-a", Owners: []journal.Owner{{Kind: "Job", Name: "report"}}},
		{Namespace: "other", Pod: "db-1", Owners: []journal.Owner{{Kind: "StatefulSet", Name: "db"}}},
	}
	apps := []control.Application{{Name: "backup-1", Workloads: []health.Object{health.ParseObject("Job ns/backup-1"), health.ParseObject("StatefulSet ns/db")}}}
	for text, want := range map[string]string{
		"backup-1": "backup-1-a", "app/backup-1": "backup-1-a db-0",
		"other/web": "web", "ns/proxy": "proxy-n1",
		"gone": "gone-n1", "report": "report-a", "backup anywhere": "backup-1-a",
		"web": "web-1-a web-2-a", "deploy/web": "web-1-a web-2-a", "Deployments/web": "web-1-a web-2-a", "pod/web-1-a": "web-1-a",
		"backup": "backup-1-a", "job/backup-1": "backup-1-a", "proxy": "proxy-n1", "sts/db": "db-0",
		"db":      "db",
		"job/web": `"job/web" has no pods in namespace ns; choose one of: cronjob/backup, deployment/web, pod/db, pod/proxy-n1, statefulset/db`,
	} {
		var got []string
		var pods []*v1.Pod
		namespace := "ns"
		text, anywhere := strings.CutSuffix(text, " anywhere")
		if anywhere {
			namespace = ""
		}
		w, err := Find(t.Context(), client, objectname.Scope{Namespace: namespace}, text, exits, apps)
		if err == nil {
			pods, _, err = w.Pods(t.Context())
			for _, exit := range w.Exits(exits, "") {
				got = append(got, exit.Pod)
			}
		}
		if err != nil {
			got = append(got, err.Error())
		}
		for _, pod := range pods {
			got = append(got, pod.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
