package holdfastcmd

import (
	"cmp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestRestartTarget(t *testing.T) {
	report := &control.Report{Node: "n1", Pods: []control.Pod{{Namespace: "default", Name: "proxy-n1"}, {Namespace: "tools", Name: "dns-n1"}}}
	for name, workloads := range map[string][]string{"blog": {"sites/redis", "sites/db"}, "shop": {"default/shop", "data/db"}, "proxy": nil} {
		app := control.Application{Name: name}
		for _, key := range workloads {
			o := health.ParseObject("Deployment " + key)
			app.Workloads = append(app.Workloads, o)
			report.Workloads = append(report.Workloads, control.Workload{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name})
		}
		report.Applications = append(report.Applications, app)
	}

	for args, want := range map[string]string{
		"proxy":                     "Pod default/proxy-n1",
		"pod/proxy":                 "Pod default/proxy-n1",
		"tools/dns":                 "Pod tools/dns-n1",
		"app/proxy":                 "Application proxy",
		"shop":                      "Application shop",
		"deploy/shop":               "Deployment default/shop",
		"redis":                     "Deployment sites/redis",
		"redis -n sites":            "Deployment sites/redis",
		"deployment/redis -n sites": "Deployment sites/redis",
		"blog/db":                   "Deployment sites/db",
		"data/db":                   "Deployment data/db",
		"db":                        `"db" is ambiguous: write deployment/db -n data or deployment/db -n sites`,
		"redis -n data":             `"redis": no such pod or workload in namespace data`,
		"sts/redis":                 "there is no such pod or workload",
		"app/redis":                 `no application is named "app/redis": Deployment sites/redis is part of the application "blog"`,
	} {
		arg, namespace, confined := strings.Cut(args, " -n ")
		target, err := restartTarget(report, arg, cmp.Or(namespace, "default"), confined)
		got := target.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
