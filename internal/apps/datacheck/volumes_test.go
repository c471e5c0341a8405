package datacheck

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestClaimGetsNoVolumeOfAnotherNamespace(t *testing.T) {
	n := newDataNode(t, "")
	reserved := strings.Replace(staticVolume("pv", "db"), "spec: {", "spec: {claimRef: {namespace: default, name: db}, ", 1)
	docs := n.parse(reserved + claimDoc("db", "storageClassName: static") + claimDoc("tenant/db", "storageClassName: static, volumeName: pv"))

	dirs, err := n.checker.Directories(t.Context(), docs)
	testkit.Must(t, err)

	got := []poddata.Location{dirs.Resolve(poddata.Claim("default", "db")), dirs.Resolve(poddata.Claim("tenant", "db"))}
	want := []poddata.Location{poddata.HostPath(n.host + "/db"), poddata.Claim("tenant", "db")}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got\n%s", diff)
	}
}
