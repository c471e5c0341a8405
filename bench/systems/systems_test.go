package main

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/bench/page"
)

func TestTable(t *testing.T) {
	got := table([]page.Row{
		{System: page.MetricsServer, Measure: "CPU / memory", Setting: "9 nodes", Values: []page.Value{
			{Unit: "s", Holdfast: 3.67, Reference: 14.7}, {Unit: "MB", Holdfast: 95.4, Reference: 605},
		}},
		{System: page.Provisioner, Measure: "mount", Setting: "9 volumes", Reference: "upstream's period", Values: []page.Value{
			{Unit: "ms", Holdfast: 26, Reference: 10000},
		}},
	})
	want := `| system | measure | load | Holdfast | upstream | Holdfast ÷ upstream |
|---|---|---|--:|--:|--:|
| Metrics server | CPU / memory | 9 nodes | 3.7 s / 95 MB | 14.7 s / 605 MB | 0.25 / 0.16 |
| Local volume provisioner | mount | 9 volumes | 26 ms | not measured; upstream's period: 10000 ms | 0.003 × upstream's period |
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}

func TestRatioIsToTheBetterOfUpstreamsValues(t *testing.T) {
	got := table([]page.Row{
		{System: page.StatusCache, Measure: "p50 / p99", Setting: "9 pods", Alternative: "a gate", Values: []page.Value{
			{Unit: "ms", Holdfast: 50, Reference: 500, Alternative: 100}, {Unit: "ms", Holdfast: 100, Reference: 1000, Alternative: 2000},
		}},
		{System: page.MetricsServer, Measure: "memory", Setting: "9 nodes", Values: []page.Value{{Unit: "MB", Holdfast: 50, Reference: 200}}},
	})
	want := `| system | measure | load | Holdfast | upstream | upstream, tuned | Holdfast ÷ upstream |
|---|---|---|--:|--:|--:|--:|
| Status cache | p50 / p99 | 9 pods | 50 ms / 100 ms | 500 ms / 1000 ms | 100 ms / 2000 ms with a gate | 0.50 / 0.10, at upstream's best with or without a gate |
| Metrics server | memory | 9 nodes | 50 MB | 200 MB | – | 0.25 |
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}

func TestCaptionNamesEveryVersionAndHost(t *testing.T) {
	got := caption([]page.Row{
		{System: page.PodConfiguration, Version: "v1", Host: "Small"},
		{System: page.StatusCache, Version: "v1", Host: "Small"},
		{System: page.Provisioner, Version: "v2", Host: "Small"},
		{System: page.MetricsServer, Version: "v1", Host: "Large"},
	})
	want := `Holdfast v1. Small.
Local volume provisioner: Holdfast v2.
Metrics server: Holdfast v1. Large.
` + "One run of each benchmark. Repeat with `bench/run systems`.\n\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("caption (-want +got):\n%s", diff)
	}
}

func TestPagesShowTheSavedRows(t *testing.T) {
	rows, err := page.LoadRows("../systems.json")
	if err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		"../../docs/performance.md": caption(rows) + table(rows),
		"../../README.md":           ratioTable(rows),
	} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is stale; run \"bench/run systems-docs\" to write:\n%s", file, want)
		}
	}
}
