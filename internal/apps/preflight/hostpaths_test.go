package preflight

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMissingHostPaths(t *testing.T) {
	host := t.TempDir()
	testkit.WriteFile(t, host+"/present/table", "")
	for source, want := range map[string]bool{
		"present, type: Directory":        false,
		"present/table, type: File":       false,
		"absent":                          false,
		"absent, type: DirectoryOrCreate": false,
		"absent, type: Directory":         true,
		"absent, type: CharDevice":        true,
	} {
		after := parse(t, web("web:1", mount, fmt.Sprintf("volumes: [{name: v, hostPath: {path: %s/%s}}, {name: unused, hostPath: {path: %[1]s/absent, type: Directory}}]", host, source)))
		got := servingNode().check(t, Request{Edit: rollout.Edit{After: after}, Preview: true}).Warnings
		if (len(got) > 0) != want || (want && !strings.Contains(got[0].Summary(), "spec.volumes[0].hostPath.path")) {
			t.Errorf("%s: got %v, want a warning at the path: %t", source, got, want)
		}
	}
}
