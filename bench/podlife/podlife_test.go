package podlife_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

var (
	upstream = flag.String("upstream", "", "the upstream kubelet binary; if empty, only Holdfast is measured")
	holdfast = flag.String("holdfast", "", "the holdfast-kubelet binary, for the footprint and the systems")
	out      = flag.String("page", "", "the page that the results are for, which requires a quiet host; default: only print them")
)

func TestMain(m *testing.M) { joined.Main(m) }

// BenchmarkPodLife measures Holdfast's agent and then the upstream kubelet on the same control
// plane, each with its own containerd of the same build.
func BenchmarkPodLife(b *testing.B) {
	for range b.N {
		measure(b)
	}
}

func measure(b *testing.B) {
	head, err := page.Head("podlife", "Single")
	check(b, err)
	n := joined.Start(b, joined.Config{Name: "ours"})
	awaitAccount(b, n)
	ours := life(b, n, "Holdfast", n.AgentPID(), n.Instance.Path("kubelet", "pods"))
	var theirs *podlife.Life
	if *upstream != "" {
		n.StopAgent()
		peer := joined.Start(b, joined.Config{Name: "upstream", Beside: n})
		peer.StopAgent()
		pid := startUpstream(b, peer, *upstream).cmd.Process.Pid
		theirs = life(b, peer, "upstream", pid, peer.Instance.Path("upstream", "root", "pods"))
	}
	fmt.Fprint(os.Stdout, head+podlife.Table(ours, theirs))
}

// BenchmarkFootprint measures bin/holdfast-kubelet and then the upstream kubelet with the same
// configuration, each on its own node and containerd.
func BenchmarkFootprint(b *testing.B) {
	for range b.N {
		table, err := page.Begin(b.Context(), page.Config{
			File: *out, Part: "footprint", VersionCommand: []string{*holdfast, "--version=holdfast"}, Method: "One run.",
		})
		check(b, err)
		n := joined.Start(b, joined.Config{Name: "ours"})
		awaitAccount(b, n)
		n.StopAgent()
		k := startKubelet(b, n, func(*kubeletv1beta1.KubeletConfiguration) {}, *holdfast)
		ours := footprint(b, n, "Holdfast", k)
		check(b, k.stop())
		var theirs *podlife.Footprint
		if *upstream != "" {
			peer := joined.Start(b, joined.Config{Name: "upstream", Beside: n})
			peer.StopAgent()
			theirs = footprint(b, peer, "upstream", startUpstream(b, peer, *upstream))
		}
		check(b, table.Finish(podlife.FootprintTable(ours, theirs)))
	}
}

func footprint(b *testing.B, n *joined.Node, what string, k *kubelet) *podlife.Footprint {
	b.Helper()
	f, err := podlife.MeasureFootprint(b.Context(), podlife.Node{
		Name: n.Name, Image: joined.Image, Client: n.Admin, Agent: k.cmd.Process.Pid, Runtime: leaks.Containerd(n.Instance), Say: progress(what),
	}, k.stop, k.start)
	check(b, err)
	return f
}

func life(b *testing.B, n *joined.Node, what string, agent int, pods string) *podlife.Life {
	b.Helper()
	l, err := podlife.Measure(b.Context(), podlife.Node{
		Name: n.Name, Image: joined.Image, Client: n.Admin, Agent: agent, Runtime: leaks.Containerd(n.Instance), Pods: pods,
		Requests: func() int { return len(n.Requests("")) },
		Say:      progress(what),
	})
	check(b, err)
	return l
}

// progress returns a function that prints the steps of a measurement.
func progress(what string) func(format string, args ...any) {
	return func(format string, args ...any) {
		fmt.Fprintf(os.Stderr, "%s %s: %s\n", time.Now().Format(time.TimeOnly), what, fmt.Sprintf(format, args...))
	}
}

// awaitAccount waits for the namespace's default service account.
func awaitAccount(b *testing.B, n *joined.Node) {
	b.Helper()
	n.Eventually("the namespace has its account", func(ctx context.Context) (bool, error) {
		_, err := n.Admin.CoreV1().ServiceAccounts(metav1.NamespaceDefault).Get(ctx, "default", metav1.GetOptions{})
		return err == nil, err
	})
}

// isReady reports whether the node is Ready.
func isReady(ctx context.Context, n *joined.Node) (bool, error) {
	node, err := n.Admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	for _, c := range node.Status.Conditions {
		if c.Type == v1.NodeReady {
			return c.Status == v1.ConditionTrue, fmt.Errorf("%s: %s", c.Status, c.Message)
		}
	}
	return false, fmt.Errorf("no condition %s", v1.NodeReady)
}
