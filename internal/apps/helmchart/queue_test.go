package helmchart

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

func TestAdmit(t *testing.T) {
	upgrades := func(n int, age time.Duration) []peer {
		var peers []peer
		for i := range n {
			peers = append(peers, peer{release: types.NamespacedName{Namespace: "shop", Name: fmt.Sprint("r", i)}, step: stepUpgrade, age: age})
		}
		return peers
	}
	old := types.NamespacedName{Namespace: "shop", Name: "old"}
	for name, test := range map[string]struct {
		step  step
		peers []peer
		ok    bool
		cause string
	}{
		"there is room":             {stepInstall, upgrades(maxRunning-1, 0), true, ""},
		"others are at work":        {stepInstall, upgrades(maxRunning, 0), false, ""},
		"others wait for hooks":     {stepRollback, upgrades(maxSteps-1, slowAfter), true, ""},
		"too many wait for hooks":   {stepRollback, upgrades(maxSteps, slowAfter), false, "shop/r0, shop/r1"},
		"the last place is taken":   {stepUpgrade, append(upgrades(maxSteps-1, slowAfter), upgrades(1, 0)...), false, ""},
		"a removal has just begun":  {stepInstall, []peer{{release: old, step: stepUninstall, leavingChart: "blog"}}, false, ""},
		"another chart's is slow":   {stepRestore, []peer{{release: old, step: stepUninstall, age: slowAfter, leavingChart: "blog"}}, true, ""},
		"the same chart's is slow":  {stepInstall, []peer{{release: old, step: stepUninstall, age: slowAfter, leavingChart: "db"}}, false, "shop/old"},
		"it has failed":             {stepRestore, []peer{{release: old, leavingChart: "db"}}, false, "shop/old"},
		"it is deferred":            {stepInstall, []peer{{release: old, leavingChart: "db", isDeferred: true}}, false, "shop/old"},
		"one of two returns":        {stepRestore, []peer{{release: old, leavingChart: "db", isDeferred: true}}, true, ""},
		"an upgrade follows no one": {stepUpgrade, []peer{{release: old, step: stepUninstall, leavingChart: "db"}}, true, ""},
		"a new namespace":           {stepInstall, []peer{{release: types.NamespacedName{Namespace: "a", Name: "new"}, leavingChart: "db"}}, false, "a/new"},
		"an unrelated release":      {stepInstall, []peer{{release: types.NamespacedName{Namespace: "a", Name: "b"}, leavingChart: "db"}}, true, ""},
	} {
		c := candidate{
			release:  types.NamespacedName{Namespace: "shop", Name: "new"},
			step:     test.step,
			isNew:    test.step == stepInstall || test.step == stepRestore,
			hasChart: func(name string) bool { return name == "db" },
		}
		ok, cause := admit(c, test.peers)
		if ok != test.ok || (cause == "") != (test.cause == "") || !strings.Contains(cause, test.cause) {
			t.Errorf("%s: got %v and %q, want %v and %q", name, ok, cause, test.ok, test.cause)
		}
	}
}

func TestChartHasName(t *testing.T) {
	for chart, want := range map[string]bool{
		"db": true, "stable/db": true, "oci://example.com/charts/db:1.0.0": true, "https://example.com/db-1.0.0.tgz": true,
		"db-operator": false, "mariadb": false, "https://example.com/db/blog-1.0.0.tgz": false,
	} {
		if got := (&chartSpec{Chart: chart}).hasName("db"); got != want {
			t.Errorf("%s: got %v, want %v", chart, got, want)
		}
	}

	var archive bytes.Buffer
	packed := gzip.NewWriter(&archive)
	files := tar.NewWriter(packed)
	err := files.AddFS(fstest.MapFS{
		"dir/A/charts/cache/Chart.yaml": {Data: []byte("name: cache")},
		"dir/Chart.yaml":                {Data: []byte("name: db")},
	})
	if err != nil || files.Close() != nil || packed.Close() != nil {
		t.Fatalf("cannot pack the chart: %v", err)
	}
	spec := chartSpec{Chart: "cache", ChartContent: base64.StdEncoding.EncodeToString(archive.Bytes())}
	if !spec.hasName("db") || spec.hasName("cache") {
		t.Error("the name of an archive is not that in its own Chart.yaml")
	}
}
