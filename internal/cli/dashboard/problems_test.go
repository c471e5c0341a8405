package dashboard

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

// The dashboard of a standalone node adds nothing to the node's list, and leaves nothing out.
func TestStandaloneProblemsAreTheNodes(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("pods", decode[v1.PodList](t, `items:
- {metadata: {namespace: a, name: web}, spec: {containers: [{name: main}]}, status: {containerStatuses: [{name: main, state: {terminated: {exitCode: 2}}}]}}`))
	api.Set("log", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "\x1b[31mpanic:\x1b[0m <b>boom</b>") }))
	lastNight := health.Problem{Severity: health.Error, Object: health.Pod("a", "web"), Message: "ran out of memory", Since: time.Now().Add(-9 * time.Hour)}
	setReport(api, control.Report{
		Problems: []health.Problem{
			{Object: health.Pod("a", "other"), Message: "unrelated"},
			{Code: health.CrashLoop, Object: health.Pod("a", "web"), Message: "exits", Pod: "web", Log: health.Log{Container: "main"}, Hint: "fix it"},
		},
		Warnings: []health.Problem{{Severity: health.Warning, Object: health.Object{Kind: "Host"}, Field: "swap", Message: "is on"}},
		Past:     []control.PastProblem{{Problem: lastNight, Until: lastNight.Since.Add(5 * time.Minute)}},
	})
	s := start(t, api)
	s.shows(t, "", "2 errors and 1 warning", "unrelated", "Pod a/web CrashLoop exits panic: <b>boom</b> fix it", "Warning Host swap is on", "History", "ran out of memory", "5m")
	s.shows(t, "pods/a/web", "Age Error Pod a/web CrashLoop exits panic: <b>boom</b> fix it Usage", "History", "ran out of memory")
	s.shows(t, "pods?show=problems", "Pods 1", "web")
}

// The API's objects look healthy here, so only the node's report has these states.
func TestWorkloadsAndServicesAreTheNodes(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	app := health.ParseObject("StatefulSet team-000/app-00000")
	setReport(api, control.Report{
		Workloads: []control.Workload{{Kind: app.Kind, Namespace: app.Namespace, Name: app.Name, Ready: 3, Desired: 10, State: control.WorkloadFailing}},
		Services:  []control.Service{{Namespace: app.Namespace, Name: app.Name, Addresses: []string{"192.0.2.7:30080"}}},
		Problems:  []health.Problem{{Code: health.RolledBack, Object: app, Log: health.Log{Container: "main", Tail: "from a removed pod"}}},
		Silenced:  []health.Problem{{Code: health.CrashLoop, Object: app, Message: "exits", Hint: "fix the crash", Silenced: true}},
	})
	s := start(t, api)
	page := workloadURL(app.Kind, app.Namespace, app.Name)
	s.shows(t, "", "from a removed pod", "3/10", "Failing", "192.0.2.7:30080")
	s.shows(t, page, "Failing", "3/10", "from a removed pod")
	s.hides(t, "", "fix the crash")
	s.hides(t, page, "fix the crash")
}

func TestOlderNodeIsNoAllClear(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("status", map[string]any{"node": "node-0000", "ready": true, "problems": []health.Problem{{Message: "broken"}}})
	start(t, api).shows(t, "", "the node is older than", "No problem in what could be read", "app-00000")
}

func TestSourcesFlagRolledBackFiles(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	setReport(api, control.Report{
		Sources: []control.Source{{Name: "file", State: control.SourceOK, Objects: []control.SourceObject{
			{Place: "blog.yaml:1"}, {Place: "shop/config.yaml:1"}, {Place: "shop/web.yaml:1"}, {Place: "wiki.yaml:1"},
		}}},
		Applications: []control.Application{
			{Name: "blog", State: "Good", Files: []string{"blog.yaml"}},
			{Name: "shop", State: "RolledBack", Files: []string{"shop/config.yaml", "shop/web.yaml"}},
		},
		Problems: []health.Problem{{Code: health.RolledBack, File: "shop/web.yaml", Message: "the edit has failed"}},
		Warnings: []health.Problem{{Code: health.IneffectiveField, Severity: health.Warning, File: "wiki.yaml"}},
	})
	start(t, api).shows(t, "sources", "Manifest directory 1 error",
		"shop/config.yaml RolledBack", "shop/web.yaml 1 error", "the edit has failed", "wiki.yaml 1 warning", "blog.yaml Applied")
}

func TestEvictionLineIsTheFirstThreshold(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("configz", map[string]any{"kubeletconfig": map[string]any{"evictionHard": map[string]string{"nodefs.available": "10%", "imagefs.available": "15%"}}})
	api.Set(v1alpha1.NodeUsages, decode[v1alpha1.List[v1alpha1.NodeUsage]](t, `items:
- metadata: {name: node-0000}
  filesystem: {usedBytes: 700, availableBytes: 300, capacityBytes: 1050, growth: {window: 15m, timeUntilFull: 10h}}
  history: {usedBytes: {means: [700], peaks: [700], measured: 1m}}`))
	s := start(t, api)
	s.shows(t, "", "disk pressure begins in 5h", "Disk 700 B 70% full, 300 B free of 1.0 KiB", "eviction at 850 B")
	if strings.Contains(s.markup(t, ""), "eviction in") {
		t.Error("the page has a second forecast")
	}
}

func TestUnprovisionedClaimIsOneChain(t *testing.T) {
	claim := decode[v1.PersistentVolumeClaim](t, "metadata: {namespace: a, name: data}")
	entries := []lifecycle.Status{{Claim: "a/data", State: lifecycle.StateFailed}, {Path: "/mnt/free"}}
	chains := joinChains(entries, nil, nil, []*v1.PersistentVolumeClaim{claim}, nil)
	if len(chains) != 2 || chains[0].Claim != claim || chains[0].Disk.State.Level != bad || chains[1].Claim != nil {
		t.Errorf("got %+v, want the claim with its failure, and the free disk", chains)
	}
}

// In a cluster the dashboard applies the rules itself, to objects that it has trimmed.
func TestTrimmingDoesNotChangeProblems(t *testing.T) {
	const crashed = `status: {phase: Running, containerStatuses: [{name: main, state: {terminated: {exitCode: 2}}}]}`
	for name, test := range map[string]struct {
		deployment, pod string
		code            health.Code
		silenced        bool
	}{
		"a silenced pod": {
			pod:  "metadata: {namespace: a, name: web, annotations: {holdfast.dev/silence: CrashLoop}}\n" + crashed,
			code: health.CrashLoop, silenced: true,
		},
		"a silenced workload": {
			deployment: "metadata: {namespace: a, name: web, uid: d, annotations: {holdfast.dev/silence: CrashLoop}}",
			pod:        "metadata: {namespace: a, name: web-1, ownerReferences: [{kind: Deployment, name: web, uid: d, controller: true}]}\n" + crashed,
			code:       health.CrashLoop, silenced: true,
		},
		"an operator's pod that fails its probe": {
			pod: `metadata: {namespace: a, name: db, creationTimestamp: "2020-01-01T00:00:00Z", ownerReferences: [{kind: Cluster, name: db, uid: c, controller: true}]}
spec: {restartPolicy: Never, containers: [{name: main, readinessProbe: {exec: {command: [check]}}}]}
status: {phase: Running, containerStatuses: [{name: main, state: {running: {}}}]}`,
			code: health.PodNotReady,
		},
	} {
		t.Run(name, func(t *testing.T) {
			pod := decode[v1.Pod](t, test.pod)
			trimPod(pod)
			objects := &workloads.Objects{Pods: []*v1.Pod{pod}}
			if test.deployment != "" {
				d := decode[appsv1.Deployment](t, test.deployment)
				trimWorkload(&d.ObjectMeta, &d.Spec.Template)
				objects.Deployments = append(objects.Deployments, d)
			}

			got := rules.Evaluate(rules.Input{Now: time.Now(), Objects: objects})
			if len(got) != 1 || got[0].Code != test.code || got[0].Silenced != test.silenced {
				t.Errorf("got %#v, want only %s with silenced = %v", got, test.code, test.silenced)
			}
		})
	}
}

func TestWorkloadHistory(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("deployments", decode[appsv1.DeploymentList](t, "items: [{metadata: {namespace: a, name: web, uid: d}, spec: {selector: {}}}]"))
	web := health.Object{Kind: "Deployment", Namespace: "a", Name: "web"}
	revisions := []control.Revision{{Number: 7, Outcome: "Good", Time: time.Now().Add(-time.Hour)}}
	setReport(api, control.Report{
		Warnings: []health.Problem{{Code: health.StatusIncomplete, Severity: health.Warning}},
		Past: []control.PastProblem{
			{Problem: health.Problem{Code: health.ContainerCrashed, Object: web}, Exit: &control.Exit{Code: 139, Image: "web:7"}},
			{Problem: health.Problem{Code: health.ContainerCrashed, Object: web, Message: "container c exited with code 3"}, Exit: &control.Exit{Code: 3, EndedBy: "itself", Image: "web:6"}},
		},
		Applications: []control.Application{{Name: "shop", Workloads: []health.Object{web}, History: revisions}, {Name: "unrelated", History: revisions}},
	})
	s := start(t, api)
	path := workloadURL(web.Kind, web.Namespace, web.Name)
	s.shows(t, path, "Application shop revision 7 (Good) Change", "exit code 139, image web:7", "exited with code 3 image web:6")
	if strings.Contains(s.markup(t, path), "unrelated") {
		t.Error("the page has the revisions of another application")
	}
	if strings.Contains(s.markup(t, ""), "Nothing is wrong") {
		t.Error("the overview vouches for workloads that were not checked")
	}
}

func TestStartingWorkloadIsNoAllClear(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	setReport(api, control.Report{Workloads: []control.Workload{{Kind: "Deployment", Name: "web", Desired: 1, State: control.WorkloadProgressing}}})
	api.Set(v1alpha1.WorkloadUsages, v1alpha1.List[v1alpha1.WorkloadUsage]{})
	start(t, api).shows(t, "", "No problem so far, 1 workload not ready yet")
}

func TestOutgrownVolumeHasNoForecast(t *testing.T) {
	volume := decode[v1alpha1.VolumeMetrics](t, "{usedBytes: 30, availableBytes: 0, capacityBytes: 10, growth: {timeUntilFull: 0s}}")
	if got := claimRows([]v1alpha1.VolumeMetrics{*volume})[0].FullIn; got != "" {
		t.Errorf("full in %q", got)
	}
}

// Without its limits, the rules would blame the host for a container's OOM kill.
func TestTrimmedPodKeepsItsLimits(t *testing.T) {
	pod := decode[v1.Pod](t, `spec:
  resources: {limits: {memory: 64Mi}}
  containers: [{name: c, command: [secret], resources: {limits: {memory: 32Mi}}}]`)
	trimPodSpec(&pod.Spec)
	c := pod.Spec.Containers[0]
	if pod.Spec.Resources == nil || c.Resources.Limits.Memory().String() != "32Mi" || c.Command != nil {
		t.Errorf("got %+v, want both limits and no command", pod.Spec)
	}
}
