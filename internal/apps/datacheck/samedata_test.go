package datacheck

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

func TestPathsOfOneDirectoryAreTheSameData(t *testing.T) {
	const link, perPod = "mv link disk; ln -s disk link", `,subPathExpr: "$(POD)"`
	app := func(dir string) string { return runs("app", "app", "/data=host:"+dir) }
	runDataCases(t, map[string]dataCase{
		"from a link to its target": {before: app("link/site"), after: app("disk/site"), prepare: link, want: "applied"},
		"from a target to its link": {before: app("disk/site"), after: app("link/site"), prepare: "ln -s disk link", want: "applied"},
		"without files":             {before: app("link/site"), after: app("disk/site"), prepare: link + "; rm disk/site/table", want: "applied"},
		"with a subPathExpr":        {before: app("link/site" + perPod), after: app("disk/site" + perPod), prepare: link, want: "applied"},
		"another directory":         {before: app("link/site"), after: app("disk/blog"), prepare: link, want: "held"},
	})
}

func TestDataReturnsThroughALink(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/other=host:disk"))
	n.shell("ln -s disk link")
	left := LeftBehind{Workload: n.applied[0].Key, Path: "/data", Data: poddata.HostPath(n.host + "/link")}
	after := runs("app", "app", "/other=host:disk", "/data=host:disk")
	if got := n.outcome(n.check(History{LeftBehind: []LeftBehind{left}}, after)); got != "applied" {
		t.Errorf("got %q, want no warning", got)
	}
}

func TestLinkOnADeadMountIsNotResolved(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:link"))
	n.shell("mv link disk; ln -s disk link")
	hang := func() (any, error) {
		<-t.Context().Done()
		return nil, t.Context().Err()
	}
	if _, err := fscall.Do(t.Context(), &n.checker.dirReads, n.host+"/link", time.Millisecond, hang); !errors.Is(err, fscall.ErrTimeout) {
		t.Fatalf("got %v, want a timeout", err)
	}

	if n.checker.isSameFile(t.Context(), n.host+"/link", n.host+"/disk") {
		t.Error("a path whose last read still hangs was accessed again")
	}
}
