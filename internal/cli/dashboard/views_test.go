package dashboard

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	value := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), value); err != nil {
		t.Fatal(err)
	}
	return value
}

func TestCluster(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(12, 120)
	api.Set(v1alpha1.NodeScrapes, decode[v1alpha1.List[v1alpha1.NodeScrape]](t,
		`items: [{metadata: {name: node-0011}, status: {state: Failing, failure: {message: unknown CA, remedy: trust it}}}]`))
	api.Set(v1alpha1.Volumes, decode[v1alpha1.List[v1alpha1.VolumeMetrics]](t, `items:
- {metadata: {namespace: a, name: fullest}, usedBytes: 80, availableBytes: 20, mounts: [{podName: p, nodeName: node-0001}]}
- {metadata: {namespace: a, name: fastest}, usedBytes: 10, availableBytes: 90, mounts: [{podName: p, nodeName: node-0002}],
   growth: {window: 15m, bytesPerSecond: 1024, timeUntilFull: 3h}}`))
	s := start(t, api)
	for path, texts := range map[string][]string{
		"": {
			"2 warnings", "Node node-0011", "unknown CA", "trust it", "PersistentVolumeClaim a/fastest", "full in 3h",
			"Pods ready 120 of 120", "Nodes ready 12 of 12", "Fills next fastest in",
			"node-0000 in the last hour", "CPU 1 core 25% of 4 cores", "eviction at 15 GiB", "Disk 40 GiB 42% full, 55 GiB free of 100 GiB", "eviction at 85 GiB", "1–10 of 12",
		},
		"?sort=cpu":                      {"node-0011 in the last hour", "Nodes", "node-0011", "Failing", "node-0010"},
		"?node=node-0003&page=2":         {"node-0003 in the last hour", "11–12 of 12"},
		"pods":                           {"Pods 120", "app-00000", "20m request 100m", "90 MiB request 128 MiB limit 256 MiB", "API", "1–50 of 120"},
		"pods?sort=cpu":                  {"app-00119", "app-00118"},
		"pods?sort=cpu&page=3":           {"app-00019", "app-00000", "101–120 of 120"},
		"pods?sort=cpu&q=APP-0001":       {"Pods 10 of 120", "app-00019", "app-00010"},
		"pods?namespace=team-001&page=9": {"Pods 20 of 120", "app-00100"},
		"pods?node=node-0001":            {"Pods 10 of 120 on node-0001"},
		"pods?show=problems&page=-1":     {"No pod matches"},
		"pods/team-000/app-00001":        {"app-00001 Running", "StatefulSet app-00000", "limit 256 MiB", "Log of main", "Events"},
		"pods/team-000/gone":             {"There is no such pod"},
		"storage":                        {"fastest", "10%", "3h", "fullest", "80%", "/mnt/disks/0 bound", "local-data-00000 Bound", "data-00000 Bound", "app-00000 Running"},
		"sources":                        {"Manifests are shown for a standalone node"},
	} {
		s.shows(t, path, texts...)
	}
}

func TestEmptyAndForbidden(t *testing.T) {
	t.Parallel()
	s := start(t, clustersim.New())
	s.shows(t, "", "needs Holdfast's metrics server", "No problem in what could be read", "No workloads", "No Services")
	s.shows(t, "pods", "No pods. Copy a manifest")
	s.shows(t, "storage", "No volume is measured", "No disks or claims")

	api := clustersim.Generate(1, 10)
	for _, name := range []string{"nodes", "pods", "persistentvolumes", "status"} {
		api.Set(name, forbidden())
	}
	s = start(t, api)
	s.shows(t, "", "not authorized to read pods", "not authorized to read nodes", "No problem in what could be read", "app-00000")
	s.shows(t, "pods", "not authorized to read pods", "--namespace")
	s.shows(t, "storage", "not authorized to read PersistentVolumes", "data-00000")
	s.shows(t, "sources", "not authorized to read a standalone node's problems")
}

// TestStandalone also checks that text from manifests, pods and disks never becomes markup.
func TestStandalone(t *testing.T) {
	t.Parallel()
	const hostile = `"><img src=x>`
	broken := health.Problem{File: hostile, Line: 7, Reason: "UnknownField", Field: "spec.imag", Message: "unknown field", Hint: hostile}
	withLine := broken
	withLine.Text = "imag: " + hostile
	api := clustersim.Generate(1, 1)
	report := control.Report{
		Problems: []health.Problem{
			withLine,
			{File: "secret.yaml", Line: 2, Reason: "NotApplied", Message: "rejected", Withheld: true},
			{Object: health.Pod("default", "web-n1"), Message: hostile, Hint: "check the image's name"},
		},
		Sources: []control.Source{{
			Name: "file", State: control.SourceOK, Problems: []health.Problem{broken},
			Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-n1", Place: hostile + ":3", Kept: true}, {Kind: "Secret", Place: "secret.yaml:1"}},
		}},
	}
	setStatus(api, statusapi.Status{
		Report: report,
		Disks:  []lifecycle.Status{{Path: hostile, State: lifecycle.StateCleaning, Progress: "zeroing: 40%", LastWipe: &lifecycle.Proof{Method: "zero", Verified: "all blocks"}}},
	})
	api.Set("pods", decode[v1.PodList](t, `items:
- metadata: {namespace: default, name: web-n1, uid: mirror, annotations: {kubernetes.io/config.mirror: static}}
  spec: {containers: [{name: main, image: '`+hostile+`', command: [hunter2], env: [{name: PASSWORD, value: hunter2}]}]}
  status: {containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: '`+hostile+`'}}}]}`))
	api.Set("events", decode[v1.EventList](t, `items:
- {involvedObject: {uid: static}, reason: Pulling, message: '`+hostile+`', lastTimestamp: "2026-01-01T00:00:00Z"}
- {involvedObject: {uid: earlier}, reason: Killing, message: hunter2}`))
	s := start(t, api)
	for path, texts := range map[string][]string{
		"":                    {"3 errors", hostile + ":7", "spec.imag: unknown field", "7 imag: " + hostile, "Line 2 is not shown", "Pod default/web-n1", "check the image's name"},
		"pods":                {"web-n1", "ErrImagePull", hostile + ":3"},
		"pods/default/web-n1": {"Events", "Pulling " + hostile},
		"storage":             {hostile + " cleaning", "40%", "by zero", "verified: all blocks"},
		"sources":             {"Manifest directory 2 errors", hostile + " 1 error", "line 3 Pod web", "Last valid version", "secret.yaml 1 error"},
	} {
		s.shows(t, path, texts...)
		if markup := s.markup(t, path); strings.Contains(markup, "<img src=x") || strings.Contains(markup, "hunter2") {
			t.Errorf("/%s has foreign markup or a password:\n%s", path, markup)
		}
	}
}

func TestRepositoryView(t *testing.T) {
	const hostile = "<img src=x>"
	api := clustersim.Generate(1, 1)
	setReport(api, control.Report{
		Problems: []health.Problem{{File: "git:web.yaml", Line: 2, Reason: "NotApplied", Message: "no such image"}},
		Sources: []control.Source{{Name: "file", State: control.SourceOK}, {
			Name: control.SourceGit, State: control.SourceOK, LastGood: time.Now(), Objects: []control.SourceObject{{Kind: "Deployment", Place: "git:web.yaml:1"}},
			Repository: &control.Repository{
				Ref: "main", Paths: []string{"common"},
				Applied: &control.Commit{Name: "aaaaaaaaaaaaaaaa", Subject: "good", Since: time.Now()},
				Rejected: &control.Commit{
					Name: "bbbbbbbbbbbbbbbb", Subject: hostile, Since: time.Now(),
					Problems: []health.Problem{{File: "git:db.yaml", Line: 7, Message: "unknown field"}},
				},
			},
		}},
	})
	s := start(t, api)
	s.shows(t, "sources", "Manifest directory ok", "Manifest repository commit rejected", "aaaaaaaaaaaa (good)", "bbbbbbbbbbbb ("+hostile+")",
		"Last contact", "git:db.yaml:7", "git:web.yaml 1 error")
	if markup := s.markup(t, "sources"); strings.Contains(markup, "<img src=x") {
		t.Errorf("the page has foreign markup:\n%s", markup)
	}
}

func TestReleasedVolumeInCluster(t *testing.T) {
	pv := decode[v1.PersistentVolume](t, `
metadata: {name: pv, uid: pv, annotations: {holdfast.dev/last-wipe: '{"method":"zero"}'}}
spec: {local: {path: /mnt/a}, claimRef: {namespace: ns, name: data, uid: old}}
status: {phase: Released}`)
	claim := decode[v1.PersistentVolumeClaim](t, "metadata: {namespace: ns, name: data, uid: new}")
	events := []v1.Event{{InvolvedObject: v1.ObjectReference{UID: "pv"}, Reason: lifecycle.ReasonCleaning, Message: "zeroing: 40%"}}
	chains := joinChains(nil, events, []*v1.PersistentVolume{pv}, []*v1.PersistentVolumeClaim{claim}, nil)
	if len(chains) != 2 || chains[0].Claim != nil || chains[1].Claim != claim {
		t.Fatalf("got %+v, want the volume and the new claim apart", chains)
	}
	if d := chains[0].Disk; d.State.Text != "cleaning" || d.Progress.sortKey() != 40 || d.LastWipe.Method != "zero" {
		t.Errorf("disk: %+v", d)
	}
}
