// Package componentmetrics provides the metrics that every Kubernetes component exposes, under
// upstream's names: kubernetes_build_info, go_*, process_* and rest_client_*.
package componentmetrics

import (
	goruntime "runtime"
	"runtime/debug"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// Register registers the build, Go runtime and process metrics. It panics if they are already
// registered.
func Register(to prometheus.Registerer) {
	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "kubernetes_build_info", Help: "Always 1; the labels give the Kubernetes version that the binary is built from.",
	}, []string{"major", "minor", "git_version", "git_commit", "git_tree_state", "build_date", "go_version", "compiler", "platform"})
	info.With(buildInfo()).Set(1)
	to.MustRegister(info,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
}

// buildInfo returns the labels of kubernetes_build_info. The commit is Holdfast's.
func buildInfo() prometheus.Labels {
	labels := prometheus.Labels{
		"git_version": version.Kubernetes, "git_commit": "", "git_tree_state": "", "build_date": "",
		"go_version": goruntime.Version(), "compiler": goruntime.Compiler, "platform": goruntime.GOOS + "/" + goruntime.GOARCH,
	}
	major, rest, _ := strings.Cut(strings.TrimPrefix(version.Kubernetes, "v"), ".")
	minor, _, _ := strings.Cut(rest, ".")
	labels["major"] = major
	labels["minor"] = minor
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return labels
	}

	for _, setting := range build.Settings {
		switch setting.Key {
		case "vcs.revision":
			labels["git_commit"] = setting.Value
		case "vcs.time":
			labels["build_date"] = setting.Value
		case "vcs.modified":
			labels["git_tree_state"] = map[string]string{"true": "dirty", "false": "clean"}[setting.Value]
		}
	}
	return labels
}
