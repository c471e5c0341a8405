package objectname

import (
	"cmp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func testIndex() *Index {
	report := &control.Report{
		Node: "n1",
		Pods: []control.Pod{
			{Namespace: "default", Name: "proxy-n1"},
			{Namespace: "tools", Name: "dns-n1"},
			{Namespace: "sites", Name: "redis-x", Workload: health.ParseObject("Deployment sites/redis")},
		},
		Workloads: []control.Workload{{Kind: "Deployment", Namespace: "lab", Name: "manual"}, {Kind: "Lab", Namespace: "tenant", Name: "tool"}, {Kind: "Deployment", Namespace: "lab", Name: "tool"}},
	}
	for _, line := range []string{"blog sites/redis sites/db", "dns", "proxy", "secrets", "shop default/shop data/db", "wiki default/pages"} {
		words := strings.Fields(line)
		app := control.Application{Name: words[0]}
		for _, key := range words[1:] {
			app.Workloads = append(app.Workloads, health.ParseObject("Deployment "+key))
		}
		report.Applications = append(report.Applications, app)
	}
	return OfReport(report)
}

func resolve(args string) (Target, error) {
	arg, namespace, confined := strings.Cut(args, " -n ")
	return testIndex().Resolve(arg, Scope{Namespace: cmp.Or(namespace, "default"), Confined: confined})
}

func TestResolve(t *testing.T) {
	for args, want := range map[string]string{
		"proxy":                     "Pod default/proxy-n1",
		"pod/proxy":                 "Pod default/proxy-n1",
		"dns":                       "Pod tools/dns-n1",
		"tools/dns":                 "Pod tools/dns-n1",
		"app/proxy":                 "Application proxy",
		"secrets":                   "Application secrets",
		"shop":                      "Application shop",
		"shop -n default":           "Deployment default/shop",
		"blog -n sites":             "Application blog",
		"deploy/shop":               "Deployment default/shop",
		"manual":                    "Deployment lab/manual",
		"redis":                     "Deployment sites/redis",
		"redis -n sites":            "Deployment sites/redis",
		"deployment/redis -n sites": "Deployment sites/redis",
		"blog/db":                   "Deployment sites/db",
		"lab/tool":                  "Deployment lab/tool",
		"lab/tool -n tenant":        "Lab tenant/tool",
		"data/db":                   "Deployment data/db",
		"db":                        `"db" is ambiguous: write blog/db or shop/db`,
		"blog -n data":              `"blog": no such application, workload or pod in namespace data`,
		"sts/redis":                 `"sts/redis": no such application, workload or pod; the node has blog, dns`,
		"app/redis":                 `no application is named "app/redis": Deployment sites/redis is part of the application "blog"`,
	} {
		target, err := resolve(args)
		got := target.Object.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
		if target.IsApplication() {
			continue
		}
		suggestion := strings.TrimPrefix(target.WorkloadCommand("logs").String(), "holdfast logs ")
		if again, err := resolve(suggestion); err != nil || again.Object != target.Workload {
			t.Errorf("%s: the suggestion %q names %v (%v), want %v", args, suggestion, again.Object, err, target.Workload)
		}
	}
}

func TestWhole(t *testing.T) {
	for arg, want := range map[string]string{
		"blog":    "blog",
		"pages":   "wiki",
		"redis":   `Deployment sites/redis is only part of the application "blog", and pause acts on all of it: run "holdfast pause blog"`,
		"redis-x": "Pod sites/redis-x is only part",
		"manual":  "Deployment lab/manual belongs to no application",
	} {
		target, err := resolve(arg)
		if err != nil {
			t.Fatal(err)
		}
		app, err := target.Whole("pause")
		got := app.Name
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", arg, got, want)
		}
	}
}
