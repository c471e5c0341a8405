package main

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
)

func TestMarkdown(t *testing.T) {
	r := &report{
		Warm:     starts{API: podlife.Series{time.Second}, Ready: podlife.Series{2 * time.Second}, Pod: podlife.Series{3 * time.Second}},
		PodStart: podlife.Series{500 * time.Millisecond},
	}
	got := r.markdown()
	for _, want := range []string{
		"| restart: ready for pods | 2.00 | 2.00 | 2.00 |",
		"| create → Ready, image present | 0.50 | 0.50 | 0.50 | 0.50 |",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no line %q in:\n%s", want, got)
		}
	}
}

func TestCostTable(t *testing.T) {
	current := &startCost{cpu: podlife.Series{60 * time.Millisecond}, calls: map[string]float64{"API: GET nodes": 1}}
	baseline := &startCost{cpu: podlife.Series{100 * time.Millisecond}, calls: map[string]float64{"API: POST events": 4 * burstPods}}
	const want = "| the agent's CPU | 60 ms | 100 ms | 0.60 |\n| API: POST events | 0.0 | 4.0 | |\n"
	if got := costTable(procfs.Machine{}, current, baseline); !strings.HasSuffix(got, want) {
		t.Errorf("got:\n%s\nwant it to end with:\n%s", got, want)
	}
}

func TestEditTable(t *testing.T) {
	const want = "| one edit, until its revision is good | 1.50 s | 1.00 s | 1.50 |\n"
	if got := editTable(procfs.Machine{}, podlife.Series{time.Second}, podlife.Series{1500 * time.Millisecond}); !strings.HasSuffix(got, want) {
		t.Errorf("got:\n%s\nwant it to end with:\n%s", got, want)
	}
}
