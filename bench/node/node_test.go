package main

import (
	"encoding/xml"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// example returns a run in which Podman failed at the largest size.
func example() *results {
	at := func(pods int, idle time.Duration, u usage) sample {
		return sample{pods, idle, map[string]usage{
			agent:    u,
			shims:    {Processes: pods, Memory: int64(pods) << 20},
			workload: {Processes: pods, Memory: 1 << 40, CPU: time.Hour},
		}}
	}
	u := usage{Processes: 1, Memory: 50 << 20, CPU: 300 * time.Millisecond}
	return &results{
		Method: method{Sizes: sizes{0, 10, 110, 250}, IdleAt: sizes{0, 50}, Starts: 3, CRDs: 40, Rollouts: 30},
		Contenders: []result{{
			Name:    "holdfast",
			Starts:  []coldStart{{time.Second, 9 * time.Second}, {3 * time.Second, 4 * time.Second}, {2 * time.Second, 3 * time.Second}},
			Samples: []sample{at(0, 30*time.Second, u), at(10, 0, u), at(110, 0, u), at(250, 0, u)},
			CRDs:    &crdSample{Rest: usage{Memory: 90 << 20}, Applied: usage{Memory: 100 << 20, CPU: 200 * time.Millisecond}},
			Aged:    &usage{Memory: 70 << 20},
			Bursts: []burst{
				{From: 0, To: 10, Took: time.Hour},
				{From: 10, To: 30, Took: 3 * time.Second, HostCPU: 4 * time.Second},
				{From: 110, To: 130, Took: time.Millisecond},
			},
		}, {
			Name:     "podman",
			Samples:  []sample{at(0, 30*time.Second, usage{}), at(10, 0, usage{}), at(110, 0, usage{})},
			Failures: []string{"250 pods: no free address\nmore"},
		}},
	}
}

func TestTables(t *testing.T) {
	r := example()
	got := r.comparison() + r.processes()
	for _, want := range []string{
		"| | Holdfast | Podman |",
		"| anonymous memory, 0 pods | 50 MiB | 0 MiB |",
		"| anonymous memory, 10 pods | 60 MiB | 10 MiB (6.0) |",
		"| anonymous memory, 250 pods | 300 MiB | – |",
		"| each further pod, 10 → 110 | 1.0 MiB | 1.0 MiB (1.0) |",
		"| each further pod, 110 → 250 | 1.0 MiB | – |",
		"| anonymous memory, 10 pods after 30 rollouts | 70 MiB | – |",
		"| idle CPU, 0 pods | 1.0 % | 0 % |",
		"| anonymous memory, 40 CRDs | 90 MiB | – |",
		"| anonymous memory after `kubectl apply`, 40 CRDs | 100 MiB | – |",
		"| CPU of `kubectl apply`, 40 CRDs | 0.20 s | – |",
		"| cold start → ready | 2.0 s | – |",
		"| cold start → a pod's first response | 4.0 s | – |",
		"| 20 pods together → all run | 3.0 s | – |",
		"| host CPU per pod started | 200 ms | – |",
		"Podman failed: 250 pods: no free address",
		"| shims | 0 (0 %) | 10 | 110 | 250 |\n| agent | 50 (1.0 %) | 50 | 50 | 50 |",
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("no line %q in:\n%s", want, got)
		}
	}
	for _, unwanted := range []string{workload, "idle CPU, 10 pods", "idle CPU, 50 pods", "crun", "shims account", "exit", "EventedPLEG"} {
		if strings.Contains(got, unwanted) {
			t.Errorf("%q is in:\n%s", unwanted, got)
		}
	}
}

func TestExitRows(t *testing.T) {
	const ms = time.Millisecond
	r := &results{
		Method: method{Sizes: sizes{0}},
		Contenders: []result{
			{Name: "holdfast", Exits: []exit{{90 * ms, 200 * ms}, {30 * ms, 900 * ms}, {20 * ms, 300 * ms}}},
			{Name: "upstream", Exits: []exit{{60 * ms, 1200 * ms}}},
			{Name: "podman"},
		},
	}
	const want = "| exit → status in the API | 30 ms | 60 ms (0.50) | – |\n" +
		"| exit → Job complete | 300 ms | 1200 ms (0.25) | – |\n" +
		"\nFor the exits, upstream's kubelet has the feature gate `EventedPLEG`.\n"
	if got := r.comparison(); !strings.Contains(got, want) {
		t.Errorf("no %q in:\n%s", want, got)
	}
}

// The other rows are those of upstream's defaults.
func TestOnlyExitsHaveEventedPLEG(t *testing.T) {
	for p, want := range map[phase]bool{phaseStart: false, phaseGrow: false, phaseExits: true} {
		var config kubeletv1beta1.KubeletConfiguration
		if err := yaml.UnmarshalStrict(kubeletSettings(job{Phase: p, Method: method{Sizes: sizes{0}}}), &config); err != nil {
			t.Fatal(err)
		}
		if got := config.FeatureGates["EventedPLEG"]; got != want {
			t.Errorf("%s: the gate is set: got %t, want %t", p, got, want)
		}
	}
}

// A sample without an idle period must not show up as an idle CPU of 0 or NaN.
func TestHeadlinesOmitWhatWasNotMeasured(t *testing.T) {
	r := example()
	r.Method.IdleAt = sizes{0, 10}
	if got, want := r.headlines(), "| idle CPU, 10 pods | – | – |\n"; !strings.Contains(got, want) {
		t.Errorf("no line %q in:\n%s", want, got)
	}
}

// The README's sentence must hold for every number of pods and for both configurations of upstream, not only for the best.
func TestHeadlinesGiveTheRangeOfTheTable(t *testing.T) {
	at := func(pods int, memory int64, cpu time.Duration) sample {
		return sample{pods, time.Minute, map[string]usage{agent: {Memory: memory << 20, CPU: cpu}}}
	}
	r := &results{
		Method: method{Sizes: sizes{0, 10, 110}, IdleAt: sizes{110}},
		Contenders: []result{
			{Name: "holdfast", Samples: []sample{at(0, 78, 0), at(10, 108, 0), at(110, 200, time.Second)}},
			{Name: "upstream", Samples: []sample{at(0, 336, 0), at(10, 400, 0), at(110, 1000, 25*time.Second)}},
			{Name: noCollector, Samples: []sample{at(0, 340, 0), at(10, 540, 0), at(110, 950, 8*time.Second)}},
		},
	}
	const want = "**21 to 27 % of the memory** of upstream's components, and **13 % of their idle CPU**"
	if got := r.headlines(); !strings.Contains(got, want) {
		t.Errorf("no %q in:\n%s", want, got)
	}

	for i, c := range r.Contenders {
		r.Contenders[i].Samples = c.Samples[1:]
		if got := r.headlines(); strings.Contains(got, "of the memory") {
			t.Errorf("a claim without all results of %s:\n%s", c.Name, got)
		}
		r.Contenders[i] = c
	}
}

func TestComparisonGivesTheShareOfShims(t *testing.T) {
	with := func(shimsMiB, restMiB int64) []sample {
		return []sample{{Pods: 110, Components: map[string]usage{shims: {Memory: shimsMiB << 20}, agent: {Memory: restMiB << 20}}}}
	}
	r := &results{
		Method:     method{Sizes: sizes{110}},
		Contenders: []result{{Name: "holdfast", Samples: with(50, 150)}, {Name: "upstream", Samples: with(530, 470)}},
	}
	if got, want := r.comparison(), "With 110 pods, the shims account for 60 % of the memory"; !strings.Contains(got, want) {
		t.Errorf("no %q in:\n%s", want, got)
	}
}

// containerd has a setting of the same name for images, so the line must be in the runtime's table.
func TestOnlyOneUpstreamLacksTheCollector(t *testing.T) {
	for contender, want := range map[string]bool{"upstream": false, noCollector: true} {
		config := string(new(upstream).runtimeConfig(contender))
		_, table, _ := strings.Cut(config, "[plugins.'io.containerd.cri.v1.runtime']\n")
		table, _, _ = strings.Cut(table, "\n[")
		if got := strings.Contains(table, "stats_collect_period"); got != want {
			t.Errorf("%s: the period is set: got %t, want %t, in:\n%s", contender, got, want, config)
		}
	}
}

func TestResultsRoundTrip(t *testing.T) {
	file := filepath.Join(t.TempDir(), "node.json")
	if err := example().save(file); err != nil {
		t.Fatal(err)
	}
	got, err := readResults(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(example(), got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestChart(t *testing.T) {
	var svg struct {
		Texts []string `xml:"text"`
		Lines []struct {
			Points string `xml:"points,attr"`
		} `xml:"polyline"`
	}
	if err := xml.Unmarshal([]byte(example().chart()), &svg); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"Podman 110", "Holdfast 300"}, svg.Texts[len(svg.Texts)-2:]); diff != "" {
		t.Errorf("labels -want +got:\n%s", diff)
	}
	if len(svg.Lines) != 2 || !strings.HasSuffix(svg.Lines[0].Points, " 490.0,44.0") || !strings.HasPrefix(svg.Lines[1].Points, "56.0,292.0 ") {
		t.Errorf("got lines %v, want one to the top right corner and one from the origin", svg.Lines)
	}
}

func TestSeparate(t *testing.T) {
	labels := []label{{y: 100}, {y: 20}, {y: 105}}
	separate(labels)
	if got, want := [...]float64{labels[0].y, labels[1].y, labels[2].y}, [...]float64{105, 105 - labelHeight, 20}; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestIdleUsage(t *testing.T) {
	const self = 9
	process := func(pid int, name string, cpu, children time.Duration) procfs.Process {
		return procfs.Process{PID: pid, Name: name, Usage: procfs.Usage{Anon: 10, CPU: cpu}, PageTables: 1, ChildCPU: children}
	}
	before := components([]procfs.Process{
		process(1, "bash", 5, 0), process(self, "node", 100, 0), process(10, "holdfast", 20, 0), process(11, "iptables", 3, 0),
		process(12, "containerd-shim-runc-v2", 1, 0), process(13, "conmon", 1, 0), process(14, "demo", 0, 0),
	}, self)
	// The agent has reaped iptables, and the first process an orphan.
	after := components([]procfs.Process{
		process(1, "bash", 6, 2), process(self, "node", 200, 0), process(10, "holdfast", 30, 4),
		process(12, "containerd-shim-runc-v2", 5, 0), process(13, "conmon", 1, 0), process(14, "demo", 50, 0),
	}, self)
	s := sample{Components: since(before, after)}
	if got, want := s.total(), (usage{Processes: 3, Memory: 33, CPU: 2 + 10 + 1 + 4}); got != want {
		t.Errorf("total: got %+v, want %+v", got, want)
	}
	if got, want := s.Components[shims], (usage{Processes: 2, Memory: 22, CPU: 4}); got != want {
		t.Errorf("shims: got %+v, want %+v", got, want)
	}
}

func TestSizes(t *testing.T) {
	for list, valid := range map[string]bool{"0,10,250": true, "5": true, "": false, "10,10": false, "10,5": false, "-1": false, "1,x": false} {
		var s sizes
		if err := s.Set(list); (err == nil) != valid || valid && s.String() != list {
			t.Errorf("%q: got %v, %v", list, s, err)
		}
	}
}
