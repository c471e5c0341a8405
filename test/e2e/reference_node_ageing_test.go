//go:build full

package e2e

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	// agedName is part of the name of everything that a round creates.
	agedName = "aged"
	// ageingBatch is the number of short pods in a namespace, and ageingLanes that of such namespaces at a time.
	ageingBatch = 25
	ageingLanes = 3
	// ageingIdle is how long the node idles before the first measurement. It releases the informers
	// and metrics of deleted resources after a delay.
	ageingIdle = 3 * time.Minute
	// ageingTimeout bounds the wait for the second measurement to match. The store drops its history
	// within ten minutes.
	ageingTimeout = 15 * time.Minute
)

// ageingPods returns the number of short pods in a round, from which the other numbers follow.
func ageingPods(t *testing.T) int {
	t.Helper()
	if text := os.Getenv("HOLDFAST_AGEING_PODS"); text != "" {
		pods, err := strconv.Atoi(text)
		if err != nil || pods < 1 {
			t.Fatalf("HOLDFAST_AGEING_PODS=%s is not a positive number", text)
		}
		return pods
	}
	if testkit.Soak {
		return 5000
	}
	return 50
}

// TestAgeing runs two equal rounds of short pods, rollouts, custom resources, namespaces and
// Services. The second must add nothing to what the first left in the idle node.
func TestAgeing(t *testing.T) {
	t.Parallel()
	pods := ageingPods(t)
	n := newIsolatedHost(t).startNode(t)
	n.kubectlIn(exposed("web", 8001), "apply", "-f", "-")

	ageNode(n, 1, pods)
	time.Sleep(ageingIdle)
	first, _ := residue(n)
	ageNode(n, 2, pods)
	second := map[string]float64{} // the least of each quantity
	err := testkit.Poll(ageingTimeout, func() error {
		time.Sleep(10 * time.Second) // a measurement is work too
		now, stale := residue(n)
		for name, value := range now {
			if least, ok := second[name]; !ok || value < least {
				second[name] = value
			}
		}
		errs := grown(first, second)
		if len(stale) > 0 {
			errs = append(errs, fmt.Errorf("%d series of deleted objects remain, such as %s", len(stale), stale[0]))
		}
		if len(errs) > 0 {
			t.Log(errors.Join(errs...))
		}
		return errors.Join(errs...)
	})
	for _, name := range slices.Sorted(maps.Keys(first)) {
		t.Logf("%-18s after %d pods: %9.0f, after %d: %9.0f", name, pods, first[name], 2*pods, second[name])
	}
	if err != nil {
		t.Error(err)
	}
}

// grown returns an error for each quantity that has grown by more than it varies in an idle node.
func grown(first, second map[string]float64) (errs []error) {
	tolerance := map[string]float64{
		"live heap":        2<<20 + first["live heap"]/20,
		"agent memory":     8<<20 + first["agent memory"]/10,
		"runtime memory":   8<<20 + first["runtime memory"]/10,
		"goroutines":       5,
		"descriptors":      3,
		"runtime files":    3,
		"series (API)":     first["series (API)"] / 50, // a status code that only one round had
		"series (kubelet)": 10,                         // an operation that only one round had
	}
	for _, name := range slices.Sorted(maps.Keys(first)) {
		if second[name] > first[name]+tolerance[name] {
			errs = append(errs, fmt.Errorf("%s grew from %.0f to %.0f", name, first[name], second[name]))
		}
	}
	return errs
}

// ageNode runs one round: the batches of short pods, and the rollouts beside them.
func ageNode(n *node, round, pods int) {
	n.t.Helper()
	var work errgroup.Group
	work.SetLimit(1 + ageingLanes)
	work.Go(func() error { return repeatRollouts(n, round, max(pods/10, 1)) })
	for done := 0; done < pods && !n.t.Failed(); done += ageingBatch {
		work.Go(func() error {
			if err := runBatch(n, fmt.Sprintf("%s-%d-%d", agedName, round, done), min(ageingBatch, pods-done)); err != nil {
				n.t.Error(err)
			}
			return nil
		})
	}
	if err := work.Wait(); err != nil || n.t.Failed() {
		n.t.Fatalf("round %d failed: %v", round, err)
	}
	n.kubectl("delete", "--raw", "/api/v1/namespaces/default/events") // they would expire within an hour
	n.leaksNothing()
}

// A kubectlCall is the standard input and the arguments of one command.
type kubectlCall struct{ stdin, args string }

// kubectlAll runs the commands in order, up to the first that fails.
func kubectlAll(n *node, calls ...kubectlCall) error {
	for _, call := range calls {
		if out, err := n.tryKubectl(call.stdin, strings.Fields(call.args)...); err != nil {
			return fmt.Errorf("kubectl %s: %w\n%s", call.args, err, out)
		}
	}
	return nil
}

// runBatch runs short pods in a namespace with a Service and a custom resource, and deletes it all.
func runBatch(n *node, id string, pods int) error {
	crd, timeout := "crd/widgets."+id+".example.com", " --timeout="+waitTimeout.String()
	return kubectlAll(n,
		kubectlCall{strings.ReplaceAll(agedObjects, "ID", id), "create -f -"},
		kubectlCall{"", "wait --for=condition=Established " + crd + timeout},
		kubectlCall{"", "wait --for=create serviceaccount/default -n " + id + timeout},
		kubectlCall{strings.ReplaceAll(agedWidget, "ID", id) + strings.Repeat(agedPod, pods), "create -f - -n " + id},
		kubectlCall{"", "wait --for=jsonpath={.status.phase}=Succeeded pods --all -n " + id + timeout},
		kubectlCall{"", "delete namespace/" + id + " " + crd + timeout},
	)
}

func repeatRollouts(n *node, round, times int) error {
	for i := range times {
		err := kubectlAll(n,
			kubectlCall{"", fmt.Sprintf("set env deployment/web REVISION=%d-%d", round, i)},
			kubectlCall{"", "rollout status deployment/web --timeout=" + waitTimeout.String()},
		)
		if err != nil {
			return err
		}
	}
	return nil
}

const (
	agedObjects = `{apiVersion: v1, kind: Namespace, metadata: {name: ID}}
---
apiVersion: v1
kind: Service
metadata: {name: ID, namespace: ID}
spec: {type: NodePort, selector: {app: short}, ports: [{port: 80}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.ID.example.com}
spec:
  group: ID.example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`
	agedWidget = `apiVersion: ID.example.com/v1
kind: Widget
metadata: {name: one}
`
	agedPod = `---
apiVersion: v1
kind: Pod
metadata: {generateName: aged-, labels: {app: short}}
spec:
  restartPolicy: Never
  containers: [{name: main, image: "holdfast.local/demo:latest", args: [echo, done]}]
`
)

// residue measures the idle node, and returns the metric series that name an object of a round.
func residue(n *node) (measured map[string]float64, stale []string) {
	n.t.Helper()
	measured = map[string]float64{}
	for name, path := range map[string]string{"series (API)": "/metrics", "series (kubelet)": "/api/v1/nodes/" + n.name + "/proxy/metrics"} {
		for line := range strings.Lines(n.kubectl("get", "--raw", path)) {
			if strings.HasPrefix(line, "#") {
				continue
			}
			// A resource gets WATCH series when its first watch times out, which takes up to ten minutes.
			// Buckets would make one rare operation count as dozens of series.
			if !strings.Contains(line, `verb="WATCH"`) && !strings.Contains(line, "_bucket{") {
				measured[name]++
			}
			if strings.Contains(line, agedName+"-") {
				stale = append(stale, strings.TrimSpace(line))
			}
			series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			if gauge := map[string]string{"go_goroutines": "goroutines", "go_gc_heap_live_bytes": "live heap"}[series]; gauge != "" {
				measured[gauge], _ = strconv.ParseFloat(text, 64)
			}
		}
	}
	if measured["goroutines"] == 0 || measured["live heap"] == 0 {
		n.t.Fatalf("the metrics lack the Go runtime's: %v", measured)
	}

	in := n.openInstance()
	agent, runtime := leaks.Agent(in), leaks.Containerd(in)
	agentSize, errAgent := leaks.SizeOf(agent)
	runtimeSize, errRuntime := leaks.SizeOf(runtime)
	rules, errRules := n.run("", "iptables-save")
	if err := errors.Join(errAgent, errRuntime, errRules); err != nil {
		n.t.Fatal(err)
	}
	measured["descriptors"], measured["runtime files"] = float64(agentSize.Files), float64(runtimeSize.Files)
	measured["agent memory"], measured["runtime memory"] = anonymousMemory(n.t, agent), anonymousMemory(n.t, runtime)
	measured["rules"] = float64(strings.Count(rules, "\n"))
	measured["shims"] = float64(len(slices.DeleteFunc(processes(n.t, in.ID), func(command string) bool { return !strings.Contains(command, "containerd-shim") })))
	return measured, stale
}

// anonymousMemory returns the resident memory of a process that no file backs, in bytes.
func anonymousMemory(t *testing.T, pid int) float64 {
	t.Helper()
	_, rest, _ := strings.Cut(read(t, fmt.Sprintf("/proc/%d/status", pid)), "RssAnon:")
	var kib float64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		t.Fatal(err)
	}
	return kib * 1024
}
