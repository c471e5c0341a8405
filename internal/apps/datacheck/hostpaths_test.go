package datacheck

import (
	"fmt"
	"strings"
	"testing"
)

func TestMissingHostPaths(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:present"))
	for source, want := range map[string]bool{
		"present, type: Directory":        false,
		"present/table, type: File":       false,
		"absent":                          false,
		"absent, type: DirectoryOrCreate": false,
		"absent, type: Directory":         true,
		"absent, type: CharDevice":        true,
	} {
		docs := n.parse(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: app},
  spec: {containers: [{name: app, image: app, volumeMounts: [{name: v, mountPath: /v}]}],
  volumes: [{name: v, hostPath: {path: %s/%s}}, {name: unused, hostPath: {path: %[1]s/absent, type: Directory}}]}}`, n.host, source))
		got := n.checker.MissingHostPaths(t.Context(), docs)
		if (len(got) > 0) != want || (want && !strings.Contains(got[0].Summary(), "spec.volumes[0].hostPath.path")) {
			t.Errorf("%s: got %v, want a warning at the path: %t", source, got, want)
		}
	}
}
