package page

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSaveRowsKeepsTheOthers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "rows.json")
	const old = `[{"system": "Status cache", "version": "v1", "setting": "old"}, {"system": "Metrics server", "version": "v1"}]`
	if err := os.WriteFile(file, []byte(old), 0o644); err != nil {
		t.Fatal(err)
	}
	table := &Table{version: "v2", host: "Small"}
	values := []Value{{Unit: "ms", Holdfast: 1, Reference: 2}}
	if err := table.SaveRows(file, Row{System: StatusCache, Values: values}); err != nil {
		t.Fatal(err)
	}
	if err := table.SaveRows(file, Row{System: Provisioner}); err == nil || !strings.Contains(err.Error(), string(Provisioner)) {
		t.Errorf("with an unknown row: error %v, want one that names the row", err)
	}

	got, err := LoadRows(file)
	if err != nil {
		t.Fatal(err)
	}
	want := []Row{{System: StatusCache, Version: "v2", Host: "Small", Values: values}, {System: MetricsServer, Version: "v1"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("rows (-want +got):\n%s", diff)
	}
}
