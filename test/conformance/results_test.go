package conformance

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestResume checks that only a test whose latest result is a pass is skipped.
func TestResume(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results.json")
	load := func() Results {
		results, err := LoadResults(path)
		if err != nil {
			t.Fatal(err)
		}
		return results
	}
	for _, run := range [][]Spec{
		{{Name: "stable", State: "passed"}, {Name: "fixed", State: "failed"}, {Name: "regressed", State: "passed"}},
		{{Name: "fixed", State: "passed"}, {Name: "regressed", State: "failed"}, {Name: "cut short", State: "interrupted"}},
	} {
		results := load()
		results.Record(run)
		if err := results.Save(path); err != nil {
			t.Fatal(err)
		}
	}
	// Ginkgo's dry run lists every test as passed.
	var listed []Spec
	for _, name := range []string{"stable", "fixed", "regressed", "cut short", "new"} {
		listed = append(listed, Spec{Name: name, State: "passed"})
	}
	passed, pending := load().Split(listed)
	if diff := cmp.Diff(passed, listed[:2]); diff != "" {
		t.Errorf("passed: %s", diff)
	}
	if diff := cmp.Diff(pending, listed[2:]); diff != "" {
		t.Errorf("pending: %s", diff)
	}
}
