//go:build full

package e2e

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// manyPods is the default pod limit of a node.
const manyPods = 110

// manyPod is a pod with its own network namespace and two mounts. Every fourth one has a host port.
func manyPod(name string, number int) string {
	port := ""
	if number%4 == 0 {
		port = fmt.Sprintf("\n    ports: [{containerPort: 8080, hostPort: %d}]", 18200+number)
	}
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {many: "yes"}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [sleep, forever]%s
    volumeMounts: [{name: fast, mountPath: /fast}, {name: config, mountPath: /config}]
  volumes:
  - {name: fast, emptyDir: {medium: Memory, sizeLimit: 64Ki}}
  - {name: config, configMap: {name: many}}
`, name, port)
}

// many is a set of static and API pods that start and stop together.
type many struct{ static, api int }

func (m many) start(n *node) {
	n.t.Helper()
	for i := range m.static {
		n.write(fmt.Sprintf("many-%d.yaml", i), manyPod(fmt.Sprintf("many-%d", i), i))
	}
	var list strings.Builder
	for i := range m.api {
		fmt.Fprintf(&list, "%s---\n", manyPod(fmt.Sprintf("api-%d", i), m.static+i))
	}
	if m.api > 0 {
		n.kubectlIn(list.String(), "create", "-f", "-")
	}
}

func (m many) remove(n *node) {
	n.t.Helper()
	for i := range m.static {
		n.remove(fmt.Sprintf("many-%d.yaml", i))
	}
	if m.api > 0 {
		n.kubectl("delete", "pods", "-l", "many=yes", "--wait=false")
	}
}

// pods returns the pods of the set that exist in the API.
func (m many) pods(n *node) ([]v1.Pod, error) {
	n.t.Helper()
	return n.podsOf(v1.NamespaceDefault, "many=yes")
}

// running returns nil once all pods are ready and none has restarted.
func (m many) running(n *node) error {
	pods, err := m.pods(n)
	if err != nil {
		return err
	}
	ready := 0
	for i := range pods {
		p := &pods[i]
		if p.Status.Phase == v1.PodFailed {
			n.t.Fatalf("pod %s: %s: %s", p.Name, p.Status.Reason, p.Status.Message)
		}
		for _, c := range p.Status.ContainerStatuses {
			if c.RestartCount > 0 {
				n.t.Fatalf("pod %s was restarted: %+v", p.Name, c)
			}
			if c.Ready {
				ready++
			}
		}
	}
	if ready != m.static+m.api {
		return fmt.Errorf("%d of %d pods are ready", ready, m.static+m.api)
	}
	return nil
}

// use is the agent's resource usage, which must not grow with the number of past pods.
type use struct{ files, goroutines int }

func measureUse(n *node) (use, error) {
	n.t.Helper()
	in, err := instance.Open(n.root)
	if err != nil {
		return use{}, err
	}
	size, err := leaks.SizeOf(leaks.Agent(in))
	if err != nil {
		return use{}, err
	}
	metrics, err := n.tryKubectl("", "get", "--raw", "/api/v1/nodes/"+n.name+"/proxy/metrics")
	if err != nil {
		return use{}, fmt.Errorf("metrics: %w: %s", err, metrics)
	}
	_, after, _ := strings.Cut(metrics, "\ngo_goroutines ")
	number, _, _ := strings.Cut(after, "\n")
	goroutines, err := strconv.Atoi(number)
	return use{size.Files, goroutines}, err
}

// progresses is like eventually, for work that can exceed waitTimeout on a loaded host. It fails
// only after waitTimeout without progress.
func progresses(n *node, what string, check func() error) {
	n.t.Helper()
	for said := ""; ; {
		var err error
		stuck := await(func() error {
			if err = check(); err != nil && err.Error() == said {
				return err
			}
			return nil
		})
		if stuck != nil {
			n.t.Fatalf("%s: no progress for %v: %v", what, waitTimeout, stuck)
		}
		if err == nil {
			return
		}
		said = err.Error()
	}
}

// cycle starts and stops the pods, and logs how long each phase took.
func (m many) cycle(n *node) {
	n.t.Helper()
	begin := time.Now()
	m.start(n)
	progresses(n, "all run", func() error { return m.running(n) })
	started := time.Now()
	m.remove(n)
	progresses(n, "all pods are removed", func() error {
		pods, err := m.pods(n)
		if err == nil && len(pods) > 0 {
			err = fmt.Errorf("%d pods remain", len(pods))
		}
		return err
	})
	n.t.Logf("%+v: ready after %v, gone after %v", m, started.Sub(begin).Round(time.Second), time.Since(started).Round(time.Second))
	n.leaksNothing()
}

// TestManyPods starts the maximum number of pods at once and stops them at once. The soak tier
// repeats this with only static pods and with only API pods.
func TestManyPods(t *testing.T) {
	n := startNode(t)
	n.kubectl("create", "configmap", "many", "--from-literal=key=value")
	many{2, 2}.cycle(n) // warm up one-time allocations
	var before use
	n.eventually("read the baseline resource usage", func() (err error) {
		before, err = measureUse(n)
		return err
	})
	rounds := []many{{manyPods / 2, manyPods - manyPods/2}}
	if testkit.Soak {
		rounds = append(rounds, many{static: manyPods}, many{api: manyPods})
	}
	for _, m := range rounds {
		m.cycle(n)
	}
	const some = 8 // connections and their goroutines fluctuate
	n.eventually("resource usage returns to its baseline", func() error {
		after, err := measureUse(n)
		if err == nil && (after.files > before.files+some || after.goroutines > before.goroutines+some) {
			err = errors.New("resource usage grows with past pods")
		}
		if err != nil {
			return fmt.Errorf("%w: %+v, before %+v", err, after, before)
		}
		return nil
	})
}
