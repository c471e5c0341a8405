package podlife_test

import (
	"flag"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

var (
	rowsFile  = flag.String("rows", "", "systems: the file in which to save the rows for the table of the five systems")
	pods      = flag.Int("pods", 110, "systems: the number of static pods")
	edits     = flag.Int("edits", 10, "systems: how many pods are edited; the containers of the others are killed")
	files     = flag.Int("files", 200000, "systems: the number of files in all volumes")
	summaries = flag.Int("summaries", 8, "systems: for how many Summaries the CPU is measured")
)

// BenchmarkSystems measures the three systems of bin/holdfast-kubelet, and then those of the upstream kubelet,
// without and with EventedPLEG.
// Each kubelet has a node and a control plane of its own, which are removed before the next starts.
func BenchmarkSystems(b *testing.B) {
	table, err := page.Begin(b.Context(), page.Config{
		Part: "kubelet-systems", VersionCommand: []string{*holdfast, "--version=holdfast"}, Method: "One run.",
	})
	check(b, err)
	load := podlife.Load{Pods: *pods, Edits: *edits, Files: *files, Summaries: *summaries}

	ours := systems(b, "Holdfast", load, func(b *testing.B, n *joined.Node) *kubelet {
		return startKubelet(b, n, func(*kubeletv1beta1.KubeletConfiguration) {}, *holdfast)
	})
	if *upstream == "" {
		check(b, table.Finish(podlife.SystemsTable(ours, nil)))
		return
	}

	theirs := systems(b, "upstream", load, func(b *testing.B, n *joined.Node) *kubelet { return startUpstream(b, n, *upstream) })
	evented := systems(b, "EventedPLEG", load, func(b *testing.B, n *joined.Node) *kubelet { return startUpstream(b, n, *upstream, "EventedPLEG") })
	check(b, table.SaveRows(*rowsFile, podlife.SystemRows(load, ours, theirs, evented)...))
	check(b, table.Finish(podlife.SystemsTable(ours, theirs)+"\nUpstream with EventedPLEG:\n\n"+podlife.SystemsTable(ours, evented)))
}

func systems(b *testing.B, what string, load podlife.Load, start func(*testing.B, *joined.Node) *kubelet) (s *podlife.Systems) {
	b.Helper()
	if *out != "" {
		check(b, page.RequireQuiet(b.Context()))
	}
	passed := b.Run(what, func(b *testing.B) {
		n := joined.Start(b, joined.Config{})
		n.StopAgent()
		k := start(b, n)
		socket := n.Instance.Run("containerd.sock")
		conn, err := cri.Dial(socket)
		check(b, err)
		defer func() { check(b, conn.Close()) }()

		s, err = podlife.MeasureSystems(b.Context(), podlife.StaticNode{
			Node: podlife.Node{
				Name: n.Name, Image: joined.Image, Client: n.Admin, Agent: k.cmd.Process.Pid, Runtime: leaks.Containerd(n.Instance),
				Pods: n.Instance.Path("upstream", "root", "pods"), Say: progress(what),
			},
			Manifests: n.ManifestDir(), Socket: socket, CRI: runtimeapi.NewRuntimeServiceClient(conn),
		}, load)
		check(b, err)
	})
	if !passed || s == nil {
		b.Fatalf("%s was not measured", what)
	}
	return s
}
