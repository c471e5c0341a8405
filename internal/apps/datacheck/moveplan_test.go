package datacheck

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMovePlan(t *testing.T) {
	app := func(mounts ...string) string { return runs("app", "app", mounts...) }
	set := func(name string) string { return scaled(2, runs("StatefulSet "+name, "app", "/data=template:data")) }
	two := runs("db", "app", "/data=claim:rows") + runs("web", "app", "/data=claim:files")
	for name, tc := range map[string]struct {
		before, after, prepare string
		// want has the moves, or else a part of the error.
		want []string
	}{
		"two directories": {
			before: app("/a=host:a", "/b=host:b"), after: app("/a=host:new/a", "/b=host:b/inner"),
			want: []string{"hostPath /HOST/a > hostPath /HOST/new/a", "hostPath /HOST/b > hostPath /HOST/b/inner"},
		},
		"to a new claim": {
			before: app("/data=host:old"), after: app("/data=claim:new,subPath: db") + claimDoc("new", ""),
			want: []string{"hostPath /HOST/old > claim default/new/db, created with map[]"},
		},
		"between subPaths": {
			before: app("/data=claim:old,subPath: a"), after: app("/data=claim:old,subPath: b"),
			want: []string{"claim default/old/a > claim default/old/b"},
		},
		"to a volume of the same edit": {
			before: app("/data=claim:old"), after: app("/data=claim:new") + claimDoc("new", "storageClassName: static") + staticVolume("pv", "disk"),
			want: []string{"claim default/old > claim default/new at /HOST/disk"},
		},
		"a renamed StatefulSet": {
			before: set("a"), after: set("b"),
			want: []string{"claim default/data-a-0 > claim default/data-b-0, created with map[a:b]", "claim default/data-a-1 > claim default/data-b-1, created with map[a:b]"},
		},
		"the workload's name counts, not the claim's": {
			before: two, after: runs("home/db", "app", "/data=claim:files") + claimDoc("home/files", "") + runs("web", "app", "/data=claim:files"),
			want: []string{"claim default/rows > claim home/files, created with map[]"},
		},
		"a volume and a part of it": {
			before: app("/a=host:old", "/b=host:old/part"), after: app("/a=host:new", "/b=host:new/part"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
		},
		"to the parent without a hold": {
			before: app("/data=host:db/data"), after: app("/data=host:db"),
			want: []string{"hostPath /HOST/db/data > hostPath /HOST/db"},
		},
		"another image": {
			before: app("/data=host:old"), after: runs("app", "fork", "/data=host:new"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
		},
		"read-only files come first": {
			before: app("/data=host:a", "/etc/app=host:b,readOnly: true"), after: app("/data=host:new/a", "/etc/app=host:new/b,readOnly: true"),
			want: []string{"hostPath /HOST/b > hostPath /HOST/new/b", "hostPath /HOST/a > hostPath /HOST/new/a"},
		},
		"only read-only files": {
			before: app("/films=host:old,readOnly: true"), after: app("/films=host:new,readOnly: true"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
		},
		"read-only files that the owner has provided": {
			before: app("/data=host:a", "/etc/app=host:b,readOnly: true"), after: app("/data=host:new", "/etc/app=host:c,readOnly: true"), prepare: "cp -a b c",
			want: []string{"hostPath /HOST/a > hostPath /HOST/new"},
		},
		"a read-only part of the data": {
			before: app("/data=host:old", "/keys=host:old/keys,readOnly: true"), after: app("/data=host:new", "/keys=host:new/keys,readOnly: true"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
		},

		"no move":              {before: app("/data=host:old"), after: scaled(2, app("/data=host:old")), want: []string{"moves no data"}},
		"a temporary volume":   {before: app("/a=host:a", "/b=host:b"), after: app("/a=host:new", "/b=emptyDir"), want: []string{"no lasting volume at /b"}},
		"a typo after mv":      {before: app("/data=host:old"), after: app("/data=host:typo"), prepare: "mv old new", want: []string{"no longer has the data"}},
		"a directory per pod":  {before: app("/data=host:old"), after: app(`/data=host:new,subPathExpr: "$(POD)"`), want: []string{"each pod has its own directory"}},
		"a single file":        {before: app("/data=host:old"), after: app("/data=host:new"), prepare: "rm -r old; touch old", want: []string{"is not a directory"}},
		"a network volume":     {before: app("/data=nfs:a"), after: app("/data=host:new"), want: []string{"cannot read NFS export nas:/a"}},
		"two possible sources": {before: two, after: runs("sql", "app", "/data=claim:a") + claimDoc("a", ""), want: []string{"cannot tell"}},
		"two possible targets": {
			before: runs("db", "app", "/data=claim:rows"), after: runs("a", "app", "/data=claim:a") + runs("b", "app", "/data=claim:b") + claimDoc("a", "") + claimDoc("b", ""),
			want: []string{"cannot tell"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, tc.before)
			n.shell(tc.prepare)
			plan := n.check(History{PlansMove: true}, tc.after).Move
			err := plan.Check()
			for _, p := range n.check(History{}, tc.after).Problems {
				if strings.Contains(string(p.Hint), "--move-data") != (err == nil) {
					t.Errorf("got the remedy %q, and the command's result %v", p.Hint, err)
				}
			}
			if err != nil {
				if !strings.Contains(err.Error(), tc.want[0]) {
					t.Errorf("got %v, want %q", err, tc.want)
				}
				return
			}

			var got []string
			for _, m := range plan.Moves {
				text := fmt.Sprint(m.From, " > ", m.To)
				if m.NewClaim != nil {
					text += fmt.Sprint(", created with ", m.NewClaim.Labels)
				}
				if m.Directory != "" {
					text += " at " + m.Directory
				}
				got = append(got, strings.ReplaceAll(text, n.host, "/HOST"))
			}
			if diff := cmp.Diff(got, tc.want); diff != "" {
				t.Errorf("moves (-got +want):\n%s", diff)
			}
		})
	}
}

// TestMoveOfSharedData returns to an outdated copy while another application mounts the old or the new volume.
func TestMoveOfSharedData(t *testing.T) {
	const stopIt, keepFiles, replace = "first stop Deployment default/other", "so they must stay", `data, run "holdfast start shop --move-data", which puts`
	for name, tc := range map[string]struct {
		mount     string
		isStopped bool
		want      string
	}{
		"it writes the old volume":    {"host:old", false, stopIt},
		"it writes a part of it":      {"host:old/part", false, stopIt},
		"it writes the new volume":    {"host:new", false, stopIt},
		"it has moved and is stopped": {"host:new", true, keepFiles},
		"it reads the new volume":     {"host:new,readOnly: true", false, keepFiles},
		"it is stopped":               {"host:old", true, replace},
		"it reads the old volume":     {"host:old,readOnly: true", false, replace},
		"it has other data":           {"host:older", false, replace},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			target := poddata.HostPath(n.host + "/new")
			n.others = n.parse(runs("other", "other", "/data="+tc.mount))
			n.shell("cp -a old new")
			if !tc.isStopped {
				testkit.Must(t, n.checker.Cluster.Client.(*fake.Clientset).Tracker().Add(n.others[0].Object))
			}

			found := n.check(History{Awaited: []poddata.Location{target}, Table: datastate.Table{}.NoteCopies(target)}, runs("app", "app", "/data=host:new"))
			if got := string(found.Problems[0].Hint); !strings.Contains(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			if err := found.Move.Check(); (err == nil) != (tc.want == replace) {
				t.Errorf("got the command's result %v", err)
			}
			if got := found.Move.Moves[0].Replace; got == strings.HasPrefix(tc.mount, "host:new") {
				t.Errorf("got Replace %t, want it only if no other application has the volume", got)
			}
		})
	}
}

// TestEndOfAHold checks a held move from old to new again.
func TestEndOfAHold(t *testing.T) {
	const none, begun, done = 0, 1, 2
	for name, tc := range map[string]struct {
		script            string
		move              int
		isStarted, isLive bool
		want              string
	}{
		"a copy by hand":                    {script: "cp -a old new", isStarted: true, want: "applied"},
		"a copy without a start":            {script: "cp -a old new", want: "held"},
		"a copy while a pod runs":           {script: "cp -a old new", isStarted: true, isLive: true, want: "held"},
		"a start without a copy":            {script: "mkdir new", isStarted: true, want: "held"},
		"a copy into a subdirectory":        {script: "mkdir new; cp -a old new", isStarted: true, want: "warned"},
		"what a killed command has written": {script: "mkdir -p new/.holdfast-import/new", isStarted: true, want: "held"},
		"an unfinished move":                {script: "cp -a old new", move: begun, isStarted: true, want: "held"},
		"a finished move":                   {script: "cp -a old new", move: done, isStarted: true, want: "applied"},
		"a finished move of no file":        {script: "rm old/table; mkdir new", move: done, isStarted: true, want: "applied"},
		"a finished move that is gone":      {script: "mkdir new", move: done, isStarted: true, want: "held"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			after := runs("app", "app", "/data=host:new")
			h := History{Awaited: n.check(History{}, after).Awaited, StartedByOwner: tc.isStarted}
			if tc.move != none {
				h.Moves = datastate.Moves{{From: poddata.HostPath(n.host + "/old"), To: h.Awaited[0], Done: tc.move == done}}
			}
			if tc.isLive {
				testkit.Must(t, n.checker.Cluster.Client.(*fake.Clientset).Tracker().Add(n.applied[0].Object))
			}
			n.shell(tc.script)
			if got := n.outcome(n.check(h, after)); !strings.HasPrefix(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// TestSwitchDuringAStop gives a stopped application a directory with the same names: a copy, or a second data set.
func TestSwitchDuringAStop(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("cp -a old new")
	for stoppedIn, wantMoved := range map[time.Duration]bool{-time.Hour: true, time.Hour: false} {
		h := History{Table: stoppedWith(poddata.HostPath(n.host + "/old")), StartedByOwner: true, StoppedAt: time.Now().Add(stoppedIn)}
		if found := n.check(h, runs("app", "app", "/data=host:new")); len(found.LeftBehind) != 1 || found.LeftBehind[0].Moved != wantMoved {
			t.Errorf("with the stop %v after the last change: got %+v, want moved: %t", stoppedIn, found.LeftBehind, wantMoved)
		}
	}
}

// TestStartKeepsAnUntouchedCopyHeld undoes a move, and then stops and starts the application.
func TestStartKeepsAnUntouchedCopyHeld(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("cp -a old new")
	target := poddata.HostPath(n.host + "/new")
	outdated := History{Awaited: []poddata.Location{target}, StartedByOwner: true}
	byCommand, byHand := outdated, outdated
	byCommand.Table = datastate.Table{}.NoteCopies(target)
	byHand.LeftBehind = []LeftBehind{{Workload: n.applied[0].Key, Path: "/data", Data: target, Moved: true}}

	for name, h := range map[string]History{"after the command": byCommand, "after a copy by hand": byHand} {
		for stoppedAt, wantHeld := range map[time.Time]bool{time.Now().Add(time.Hour): true, time.Now().Add(-time.Hour): false, {}: true} {
			h.StoppedAt = stoppedAt
			found := n.check(h, runs("app", "app", "/data=host:new"))
			if isHeld := len(found.Problems) > 0; isHeld != wantHeld {
				t.Errorf("%s, with the stop at %v: got %q", name, stoppedAt, n.outcome(found))
			}
		}
	}
}
