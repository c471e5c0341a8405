package datacheck

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/cli/remedytext"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRemedyFollowsNoLinkOfAContainer(t *testing.T) {
	for name, tc := range map[string]struct{ before, after, prepare, link string }{
		"the target":            {"claim:old", "claim:old,subPath: a", "ln -s ../outside old/a", "old/a"},
		"above the target":      {"claim:old", "claim:old,subPath: a/b", "ln -s ../outside old/a", "old/a"},
		"the earlier copy":      {"claim:old", "claim:old,subPath: a", "ln -s ../outside old/a.partial", "old/a.partial"},
		"the source":            {"claim:old,subPath: a", "host:new", "mv old/a/table outside; rmdir old/a; ln -s ../outside old/a", "old/a"},
		"in a host directory":   {"host:old", "host:old/a", "ln -s ../outside old/a", "old/a"},
		"the owner's own links": {"host:old", "host:new/a", "mv old moved; ln -s moved old; ln -s outside new", ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data="+tc.before))
			n.shell("mkdir outside; " + tc.prepare)
			found := n.check(History{}, runs("app", "app", "/data="+tc.after))
			if len(found.Problems) != 1 {
				t.Fatalf("got %s, want one problem", n.outcome(found))
			}

			hint := found.Problems[0].Hint
			if hasCommands := commandsOf(string(hint)) != nil; hasCommands != (tc.link == "") {
				t.Fatalf("got %q, want commands only without a container's link", hint)
			}
			if tc.link != "" && !strings.Contains(string(hint), "follow "+n.host+"/"+tc.link+",") {
				t.Errorf("got %q, want it to name %s", hint, tc.link)
			}
		})
	}
}

// The container runs between the printing of a remedy and its first command.
func TestRemedyFollowsNoLinkThatIsAddedLater(t *testing.T) {
	for name, tc := range map[string]struct{ before, after, prepare, later string }{
		"the target":          {"claim:old", "claim:old,subPath: a", "", "ln -s ../outside old/a"},
		"above the target":    {"claim:old", "claim:old,subPath: a/b", "", "ln -s ../outside old/a"},
		"inside the target":   {"claim:old", "claim:old,subPath: a", "mkdir old/a", "mkdir old/b; touch old/b/c; ln -s ../../outside old/a/b"},
		"the earlier copy":    {"claim:old", "claim:old,subPath: a", "mkdir old/a; touch old/a/journal", "ln -s ../outside old/a.partial"},
		"the source":          {"claim:old,subPath: a", "host:new", "", "rm -r old/a; ln -s ../outside old/a"},
		"in a host directory": {"host:old", "host:old/a", "", "ln -s ../outside old/a"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data="+tc.before))
			after := runs("app", "app", "/data="+tc.after)
			h := History{Awaited: n.check(History{}, after).Awaited}
			testkit.Must(t, n.checker.Cluster.Client.(*fake.Clientset).Tracker().Add(n.applied[0].Object))
			n.shell("mkdir outside; touch outside/secret; " + tc.prepare)
			hint := n.check(h, after).Problems[0].Hint
			commands := commandsOf(string(hint))
			if len(commands) == 0 || !slices.Contains(remedytext.Lines(string(hint)), remedytext.Part{Text: commands[0], IsCommand: true}) {
				t.Fatalf("got %q, want commands that are shown ready to copy", hint)
			}

			n.shell(tc.later)
			n.shell("set +e\n" + strings.Join(commands, "\n") + "\ntrue")
			if entries, err := os.ReadDir(n.host + "/outside"); err != nil || len(entries) != 1 || n.has("new/secret") {
				t.Errorf("after %q: got %v and %v outside the volume, want its one file neither copied nor joined by others", commands, entries, err)
			}
		})
	}
}

func TestRemedyPacksNoLinkThatIsAddedLater(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=claim:old,subPath: a"))
	commands := commandsOf(string(n.check(History{}, runs("app", "app", "/data=claim:new")+claimDoc("new", "")).Problems[0].Hint))
	if want := "test ! -L " + n.host + "/old/a && tar "; len(commands) != 2 || !strings.HasPrefix(commands[1], want) {
		t.Errorf("got %q, want the second command to begin with %q", commands, want)
	}
}

func TestPathsOfOneDirectoryAreTheSameData(t *testing.T) {
	const link, perPod = "mv link disk; ln -s disk link", `,subPathExpr: "$(POD)"`
	app := func(dir string) string { return runs("app", "app", "/data=host:"+dir) }
	runDataCases(t, map[string]dataCase{
		"from a link to its target": {before: app("link/site"), after: app("disk/site"), prepare: link, want: "applied"},
		"from a target to its link": {before: app("disk/site"), after: app("link/site"), prepare: "ln -s disk link", want: "applied"},
		"without files":             {before: app("link/site"), after: app("disk/site"), prepare: link + "; rm disk/site/table", want: "applied"},
		"with a subPathExpr":        {before: app("link/site" + perPod), after: app("disk/site" + perPod), prepare: link, want: "applied"},
		"another directory":         {before: app("link/site"), after: app("disk/blog"), prepare: link, want: "held"},
		"two missing directories":   {before: app("link/site"), after: app("disk/site"), prepare: "rm -r link", want: "held"},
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
