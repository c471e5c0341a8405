package settings

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestLoaderParsesOnlyChanges(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/misspelt", "true")
	var loader Loader
	load := func(labels string) *Settings {
		t.Helper()
		testkit.WriteFile(t, dir+"/labelsForPV", labels)
		s, warnings, err := loader.Load(dir)
		testkit.Must(t, err)
		if len(warnings) != 1 {
			t.Errorf("got the warnings %q, want one about the unknown key", warnings)
		}
		return s
	}

	if first, again := load("a: b"), load("a: b"); again != first {
		t.Error("unchanged files were parsed again")
	}
	if got := load("a: c").LabelsForPV["a"]; got != "c" {
		t.Errorf("after an edit: got the label %q, want c", got)
	}
}
