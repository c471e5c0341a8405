package main

import (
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
		{System: page.Provisioner, Measure: "mount", Setting: "9 volumes", Reference: "Holdfast with 1", Values: []page.Value{
			{Unit: "ms", Holdfast: 90, Reference: 60},
		}},
	})
	want := `| system | measure | load | Holdfast | upstream | Holdfast ÷ upstream |
|---|---|---|--:|--:|--:|
| Metrics server | CPU / memory | 9 nodes | 3.7 s / 95 MB | 14.7 s / 605 MB | 0.25 / 0.16 |
| Local volume provisioner | mount | 9 volumes | 90 ms | not measured; Holdfast with 1: 60 ms | 1.50 × Holdfast with 1 |
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}

func TestRowsMustBeCompleteAndOfOneVersion(t *testing.T) {
	dir := t.TempDir()
	save := func(version string, systems ...page.System) {
		t.Helper()
		table, err := page.Begin(t.Context(), page.Config{VersionCommand: []string{"echo", version}})
		if err != nil {
			t.Fatal(err)
		}
		for _, system := range systems {
			if err := table.SaveRows(dir, page.Row{System: system}); err != nil {
				t.Fatal(err)
			}
		}
	}

	save("v1.0.0", page.PodConfiguration, page.StatusCache, page.ResourceAnalyzer, page.Provisioner)
	if _, err := loadRows(dir); err == nil || !strings.Contains(err.Error(), string(page.MetricsServer)) {
		t.Errorf("with a missing row: error %v, want one that names the row", err)
	}
	save("v0.9.0", page.MetricsServer)
	if _, err := loadRows(dir); err == nil || !strings.Contains(err.Error(), "v0.9.0") {
		t.Errorf("with an older row: error %v, want one that names its version", err)
	}
	save("v1.0.0", page.MetricsServer)
	if rows, err := loadRows(dir); err != nil || len(rows) != 5 {
		t.Errorf("got %d rows and error %v, want 5 rows", len(rows), err)
	}
}
