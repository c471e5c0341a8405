package datacheck

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCheck(t *testing.T) {
	app := func(mounts ...string) string { return runs("app", "app", mounts...) }
	db := func(mounts ...string) string { return runs("db", "db", mounts...) }
	onClaim, onHost, newClaim := app("/data=claim:old"), app("/data=host:old"), claimDoc("new", "")
	set := func(name string, replicas int) string {
		return scaled(replicas, runs("StatefulSet "+name, "app", "/data=template:data"))
	}
	pinned := func(digest string) History { return History{Digest: func(rollout.Image) string { return digest }} }
	const perPod, readOnly = `,subPathExpr: "$(POD)"`, ",readOnly: true"
	const inSub = "mkdir old/sub; touch old/sub/f"

	runDataCases(t, map[string]dataCase{
		"a new version":                  {before: onClaim, after: runs("app", "app:2", "/data/=claim:old"), want: "applied"},
		"a rename":                       {before: onClaim, after: runs("site", "app", "/data=claim:old"), want: "applied"},
		"another spelling":               {before: onHost, after: app("/data=host:old/"), want: "applied"},
		"a second mount":                 {before: onClaim, after: app("/data=claim:old", "/more=claim:new") + newClaim, want: "applied"},
		"read-only":                      {before: onClaim, after: app("/data=claim:old,readOnly: true"), want: "applied"},
		"the claim's own directory":      {before: onClaim, after: onHost, want: "applied"},
		"the same part of a wider mount": {before: app("/srv/data=claim:old,subPath: data"), after: app("/srv=claim:old"), want: "applied"},

		"a new claim": {
			before: onClaim, after: app("/data=claim:new") + newClaim,
			want: "held: container c would start on the empty claim default/new at /data, while its data is in claim default/old",
		},
		"an emptyDir":              {before: onClaim, after: app("/data=emptyDir"), want: `held: temporary volume "v0" at /data`},
		"an emptyDir above it":     {before: onClaim, after: app("/=emptyDir"), want: "held"},
		"an emptyDir for NFS":      {before: app("/data=nfs:a"), after: app("/data=emptyDir"), want: "held: NFS export nas:/a"},
		"a missing directory":      {before: onHost, after: app("/data=host:odl"), want: "held: empty hostPath /HOST/odl"},
		"a new filesystem":         {before: onHost, after: app("/data=host:new"), prepare: "mkdir -p new/lost+found", want: "held"},
		"a missing subPath":        {before: onClaim, after: app("/data=claim:old,subPath: sub"), want: "held: empty claim default/old/sub"},
		"a renamed workload":       {before: onClaim, after: runs("site", "app:2", "/data=claim:new") + newClaim, want: "held"},
		"another image":            {before: onClaim, after: runs("app", "fork", "/data=emptyDir"), want: "held"},
		"another image and name":   {before: onClaim, after: runs("site", "fork", "/data=claim:new") + newClaim, want: "held"},
		"two volumes are swapped":  {before: app("/a=host:a", "/b=host:b"), after: app("/a=host:b", "/b=host:a"), prepare: "touch a/rows", want: `held: "rows" missing`},
		"a renamed StatefulSet":    {before: set("a", 2), after: set("b", 2), want: "held: data-b-1 at /data, while its data is in claim default/data-a-1"},
		"the old claim moves away": {before: onClaim, after: app("/data=claim:new", "/old=claim:old") + newClaim, want: "held"},
		"a static volume of another class than the default": {
			before: onClaim, after: app("/data=claim:new") + newClaim + staticVolume("pv", "old"), want: "held",
		},

		"a copy":                     {before: onHost, after: app("/data=host:new"), prepare: "cp -a old new", want: "applied"},
		"a copy with new times":      {before: onHost, after: app("/data=host:new"), prepare: "cp -r old new; touch -d 2001-01-01 new/table", want: "applied"},
		"a copy next to other files": {before: onHost, after: app("/data=host:new"), prepare: "cp -a old new; touch new/other", want: "applied"},
		"a copy in a subdirectory":   {before: onHost, after: app("/data=host:old/a/b"), prepare: "mkdir -p old/a/b; cp -a old/table old/a/b", want: "applied"},
		"a copy of a single file":    {before: onHost, after: app("/data=host:new"), prepare: "rm -r old; echo 1 >old; cp old new", want: "applied"},
		"a copy of each pod's files": {before: app("/data=host:old" + perPod), after: app("/data=host:new" + perPod), prepare: "cp -a old new", want: "applied"},
		"a copy without what a mount covers": {
			before: app("/data=host:old", "/data/a/cache=emptyDir"), after: app("/data=host:new", "/data/a/cache=emptyDir"),
			prepare: "cp -a old new; mkdir -p old/a/cache", want: "applied",
		},
		"no files":            {before: onHost, after: app("/data=host:new"), prepare: "rm old/table; mkdir old/lost+found", want: "applied"},
		"it never had a file": {before: onHost, after: app(), prepare: "rm old/table", want: "applied"},
		"mv":                  {before: onHost, after: app("/data=host:new"), prepare: "mv old new", want: "applied"},

		"a replacement with its own data": {
			before: onHost, after: runs("site", "app", "/data=host:new"), prepare: "mkdir new; touch new/own", history: History{MayBeUnrelated: true}, want: "warned",
		},
		"a rename with an outdated copy": {
			before: onHost, after: runs("site", "app", "/data=host:new"), prepare: "cp -a old new; echo more >>old/table", history: History{MayBeUnrelated: true}, want: "held",
		},
		"a copy with a deleted file": {before: onHost, after: app("/data=host:new"), prepare: "cp -a old new; touch new/mail; touch -d 2020-01-01 new", want: `held: "mail"`},

		"an outdated copy":                  {before: onHost, after: app("/data=host:new"), prepare: "cp -a old new; echo more >>old/table", want: `held: "table" missing or different`},
		"another single file":               {before: onHost, after: app("/data=host:new"), prepare: "rm -r old; echo 1 >old; echo 22 >new", want: `held: "old" missing`},
		"a copy one level too deep":         {before: onHost, after: app("/data=host:new"), prepare: "mkdir new; cp -a old new", want: "held"},
		"what a killed command has written": {before: onHost, after: app("/data=host:new"), prepare: "mkdir -p new/.holdfast-import/new", want: "held: the empty"},

		"a reader of other files":  {before: app("/tv=host:a" + readOnly), after: app("/tv=host:b" + readOnly), prepare: "mkdir b; touch b/film", want: "applied"},
		"a reader of nothing":      {before: app("/tv=host:a" + readOnly), after: app("/tv=host:b" + readOnly), want: "held: the empty"},
		"a reader without a mount": {before: app("/tv=host:a" + readOnly), after: app(), want: "applied"},

		"a copy from an export":       {before: app("/data=nfs:a"), after: app("/data=host:new"), prepare: "mkdir new; touch new/f", want: "warned"},
		"another export":              {before: app("/data=nfs:a"), after: app("/data=nfs:b"), want: "warned"},
		"a subPathExpr":               {before: onClaim, after: app(`/data=claim:old,subPathExpr: "$(POD)"`), want: "warned"},
		"no replicas":                 {before: onClaim, after: scaled(0, app("/data=claim:new")) + newClaim, want: "warned"},
		"a data source":               {before: onClaim, after: app("/data=claim:new") + claimDoc("new", "dataSource: {kind: PersistentVolumeClaim, name: old}"), want: "warned"},
		"a recovery":                  {before: onClaim, after: app("/data=claim:new") + strings.Replace(newClaim, "name:", "annotations: {holdfast.dev/recover-volume: pvc-1}, name:", 1), want: "warned"},
		"a Job may copy it":           {before: onClaim, after: app("/data=claim:new") + newClaim + runs("Job copy", "sh", "/a=claim:old", "/b=claim:new"), want: "held"},
		"the owner gives the data up": {before: onClaim, after: app("/data=emptyDir"), history: History{WithoutData: true}, want: "applied"},

		"a removed workload":           {before: onClaim + db(), after: db(), want: "warned: claim default/old"},
		"a removed worker":             {before: onClaim + runs("worker", "app", "/data=claim:old"), after: onClaim, want: "applied"},
		"a removed Job":                {before: onClaim + runs("Job import", "sh", "/a=claim:a"), after: onClaim, want: "applied"},
		"fewer replicas":               {before: set("a", 3), after: set("a", 1), want: "applied"},
		"a client replaces the server": {before: db("/data=claim:old"), after: runs("Job dump", "db"), want: "warned"},

		"away from a VOLUME":       {before: db("/data=claim:old"), after: runs("db", "db:2", "/date=claim:old"), want: "held: no volume at /data, which its image declares"},
		"away from above a VOLUME": {before: runs("db", "pg:17", "/pg=claim:old"), after: runs("db", "pg:17", "/gp=claim:old"), prepare: "mkdir old/data; touch old/data/f", want: "held: no volume at /pg/data"},
		"to above a VOLUME":        {before: runs("db", "pg:17", "/pg/data=claim:old"), after: runs("db", "pg:17", "/pg=claim:old"), want: "held: empty claim default/old/data at /pg/data"},
		"the same with its files":  {before: runs("db", "pg:17", "/pg/data=claim:old"), after: runs("db", "pg:17", "/pg=claim:old"), prepare: "mkdir old/data; mv old/table old/data", want: "applied"},
		"a ConfigMap at a VOLUME":  {before: db("/data=claim:old"), after: db("/data=config"), want: "held"},
		"to a VOLUME":              {before: db("/date=claim:old"), after: db("/data=claim:old"), want: "applied"},
		"a VOLUME by its digest":   {before: onClaim, after: app(), history: pinned("sha256:2"), want: "held"},
		"a VOLUME by its ID":       {before: onClaim, after: app(), history: pinned("sha256:3"), want: "held"},
		"a VOLUME of a moved tag":  {before: db("/data=claim:old"), after: db(), history: pinned("sha256:1"), want: "warned"},

		"a volume over a VOLUME":     {before: runs("db", "pg:17", "/pg=claim:old"), after: runs("db", "pg:17", "/pg=claim:old", "/pg/data=emptyDir"), prepare: "mkdir old/data; touch old/data/f", want: "held"},
		"a volume over files":        {before: onClaim, after: app("/data=claim:old", "/data/sub=host:new"), prepare: inSub, want: "held: claim default/old/sub"},
		"a volume over its copy":     {before: onClaim, after: app("/data=claim:old", "/data/sub=host:new"), prepare: inSub + "; cp -a old/sub new", want: "applied"},
		"a volume over nothing":      {before: onClaim, after: app("/data=claim:old", "/data/cache=emptyDir"), want: "applied"},
		"an inner volume is dropped": {before: app("/data=host:old", "/data/sub=host:inner"), after: onHost, want: "held: the empty hostPath /HOST/old/sub"},
		"mounts are merged":          {before: app("/a=host:all/a", "/b=host:all/b"), after: app("/data=host:all"), want: "applied"},
	})
}

// TestRealEdits has the shapes of edits in the histories of public repositories.
func TestRealEdits(t *testing.T) {
	app := func(mounts ...string) string { return runs("app", "app", mounts...) }
	db := func(mounts ...string) string { return runs("db", "db", mounts...) }
	state := db("/data=claim:state")
	static := func(claim, spec, dir string) string {
		return claimDoc(claim, "storageClassName: static, "+spec) + staticVolume("pv", dir)
	}
	site := app("/etc/a=config,subPath: a", "/etc/b=config,subPath: b")

	runDataCases(t, map[string]dataCase{
		"a corrected mountPath":             {before: app("/config=claim:state"), after: app("/opt/app/config=claim:state"), want: "applied"},
		"a share at a new path":             {before: db("/data=claim:state", "/downloads=claim:share"), after: db("/data=claim:state", "/media/downloads=claim:share"), want: "applied"},
		"a share one level down":            {before: db("/data=claim:state", "/media=claim:share"), after: db("/data=claim:state", "/media/downloads=claim:share"), want: "applied"},
		"a subPath of a library":            {before: app("/books=claim:share"), after: app("/books=claim:share,subPath: books"), prepare: "mkdir share/books; touch share/books/a", want: "held"},
		"a mount widened to the VOLUME":     {before: db("/data/content=claim:state"), after: state, want: "applied"},
		"a major upgrade with its new path": {before: runs("db", "pg:17", "/pg/data=claim:state"), after: runs("db", "pg:18", "/pg/=claim:state"), want: "applied"},
		"a major upgrade by the tag alone":  {before: runs("db", "pg:17", "/pg/data=claim:state"), after: runs("db", "pg:18", "/pg/data=claim:state"), want: "applied"},
		"another image at its own VOLUME":   {before: state, after: runs("db", "other-db", "/other=claim:state"), want: "applied"},
		"another database on a new claim":   {before: state, after: runs("sql", "other-db", "/other=claim:new") + claimDoc("new", ""), want: "warned: claim default/state"},

		// Whether the new pods may run beside the old ones is decided when they start.
		"a worker or a copy": {before: state, after: state + runs("worker", "db", "/data=claim:state"), want: "applied"},
		"more replicas":      {before: state, after: scaled(3, state), want: "applied"},

		"a claim that names its volume":      {before: state, after: db("/data=claim:new") + static("new", "volumeName: pv", "copy"), prepare: "cp -a state copy", want: "applied"},
		"a claim that names an empty volume": {before: state, after: db("/data=claim:new") + static("new", "volumeName: pv", "copy"), want: "held"},
		"a new claim for the same directory": {before: state, after: db("/data=claim:new") + static("new", "", "state"), want: "applied"},
		"a new claim of another class":       {before: state, after: db("/data=claim:new") + claimDoc("new", "storageClassName: fast"), want: "held"},
		"another namespace":                  {before: state, after: runs("home/db", "db", "/data=claim:state") + claimDoc("home/state", ""), want: "held: claim home/state"},
		"claims become templates": {
			before: app("/a=claim:a", "/b=claim:b"), after: runs("StatefulSet app", "app", "/a=template:x", "/b=template:z"),
			want: "held: z-app-0 at /b, while its data is in claim default/b",
		},
		"a StatefulSet on the same claim": {before: state, after: runs("StatefulSet db", "db", "/data=claim:state"), want: "applied"},
		"a sidecar becomes a Deployment":  {before: runs("app", "db", "/data=claim:state"), after: app() + state, want: "applied"},
		"another read-only share":         {before: app("/tv=claim:a,readOnly: true"), after: app("/tv=claim:b,readOnly: true") + static("b", "", "b"), prepare: "mkdir b; touch b/film", want: "applied"},

		"a dropped mount":             {before: app("/config=claim:state"), after: app(), want: "warned: claim default/state at /config"},
		"a dropped mount at a VOLUME": {before: state, after: db(), want: "held"},
		"the same with its claim":     {before: state + claimDoc("state", ""), after: db(), want: "warned"},
		"a removed key":               {before: site + settings("a: x, b: x"), after: site + settings("a: x"), want: `warned: the key "b" of ConfigMap default/settings at /etc/b`},
		"a key that was never there":  {before: site + settings("a: x"), after: site + settings("a: z"), want: "applied"},
	})
}

func TestVacated(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	typo := runs("app", "app", "/data=host:nwe")
	if n.check(History{}, typo).Vacated {
		t.Error("data that is in place counts as moved")
	}
	n.shell("mv old new")
	if !n.check(History{Table: stoppedWith(poddata.HostPath(n.host + "/old"))}, typo).Vacated {
		t.Error("the applied revision may start on a directory that has been moved")
	}
}

func TestGone(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/a=host:kept", "/b=host:moved", "/c=host:emptied", "/d=claim:deleted", "/e=host:unused", "/f=host:absent"))
	n.shell("rm -r unused/table absent")
	stop, err := n.checker.PrepareStop(t.Context())
	testkit.Must(t, err)
	stored := stop.DataOf(t.Context(), n.applied...)

	n.shell("mv moved elsewhere; rm emptied/table; rmdir unused")
	testkit.Must(t, n.checker.Cluster.Client.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), "deleted", metav1.DeleteOptions{}))
	got, err := n.checker.Gone(t.Context(), datastate.Table{}.Stop(stored))
	testkit.Must(t, err)
	want := []datastate.Gone{
		{Data: poddata.Claim("default", "deleted"), Erased: true},
		{Data: poddata.HostPath(n.host + "/emptied"), Erased: true},
		{Data: poddata.HostPath(n.host + "/moved")},
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("data that is gone (-got +want):\n%s", diff)
	}
}

func TestLeftBehindExpires(t *testing.T) {
	const day = 24 * time.Hour
	app := runs("app", "app")
	for name, tc := range map[string]struct {
		age          time.Duration
		objects      string
		isGood, want bool
	}{
		"good for an hour":   {time.Hour, app, true, false},
		"good for a day":     {day, app, true, true},
		"removed for a day":  {day, runs("other", "app"), true, true},
		"failing":            {day, app, false, false},
		"without replicas":   {day, scaled(0, app), true, false},
		"failing for a week": {7 * day, app, false, true},
		"a wrong clock":      {-400 * day, app, false, true},
	} {
		l := LeftBehind{Workload: parse(t, app)[0].Key}
		if got := l.HasExpired(l.Since.Add(tc.age), tc.isGood, parse(t, tc.objects)); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

// TestLeftBehindEnds applies a series of edits, and expects the outcome of the last.
func TestLeftBehindEnds(t *testing.T) {
	at := func(path string) string { return runs("app", "app", path+"=claim:old") }
	none := runs("app", "app")
	backup := runs("backup", "sh", "/data=claim:old")
	site := runs("app", "app", "/etc/a=config,subPath: a")
	for name, tc := range map[string]struct {
		versions []string
		want     string
	}{
		"an unrelated edit":         {[]string{at("/data"), none, scaled(2, none)}, "warned: [Deployment default/app no longer has claim default/old at /data]"},
		"another workload has it":   {[]string{at("/data") + backup, none + backup, none + scaled(2, backup)}, "warned: [Deployment default/app no longer has claim default/old at /data]"},
		"a correction":              {[]string{at("/data"), none, at("/data")}, "applied"},
		"a return at another path":  {[]string{at("/data"), none, at("/srv")}, "applied"},
		"the key stays missing":     {[]string{site + settings("a: x"), site + settings("b: x"), site + settings("c: x")}, `warned: [Deployment default/app no longer has the key "a" of ConfigMap default/settings at /etc/a]`},
		"the key returns":           {[]string{site + settings("a: x"), site + settings("b: x"), site + settings("a: x")}, "applied"},
		"the key is no longer used": {[]string{site + settings("a: x"), site + settings("b: x"), runs("app", "app") + settings("b: x")}, "applied"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, tc.versions[0])
			var found Result
			for _, version := range tc.versions[1:] {
				found = n.check(History{LeftBehind: found.LeftBehind}, version)
				n.applied = n.parse(version)
			}
			if got := n.outcome(found); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestReview(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/a=claim:a", "/b=host:b", "/c=nfs:c", "/d=host:d"))
	n.shell("rm d/table")
	left := n.check(History{}, runs("app", "app")).LeftBehind
	wantWarnings := func(when string, want ...string) {
		t.Helper()
		var err error
		left, err = n.checker.Review(t.Context(), left)
		testkit.Must(t, err)
		var got []string
		for _, l := range filter(left, func(l LeftBehind) bool { return !l.Quiet }) {
			got = append(got, l.Path)
		}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", when, diff)
		}
	}

	wantWarnings("after the edit", "/a", "/b", "/c")
	n.shell("touch d/dump")
	wantWarnings("after a write at the stop", "/a", "/b", "/c", "/d")
	testkit.Must(t, n.checker.Cluster.Client.CoreV1().PersistentVolumeClaims("default").Delete(t.Context(), "a", metav1.DeleteOptions{}))
	n.shell("rm -r b")
	wantWarnings("after deletions", "/c", "/d")
}

func TestRenamesData(t *testing.T) {
	before := runs("db", "db", "/data=claim:db")
	for name, tc := range map[string]struct {
		after string
		want  bool
	}{
		"search and replace": {runs("sql", "db", "/data=claim:sql"), true},
		"the same data":      {runs("sql", "db", "/data=claim:db"), false},
		"another version":    {runs("sql", "db:2", "/data=claim:sql"), false},
		"another path":       {runs("sql", "db", "/srv=claim:sql"), false},
	} {
		if got := RenamesData(rollout.Edit{Before: parse(t, before), After: parse(t, tc.after)}); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

func TestMoveWithoutReplicasIsHeldAtTheStart(t *testing.T) {
	onNew := runs("app", "app", "/data=host:new")
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	parked := History{LeftBehind: n.check(History{}, scaled(0, onNew)).LeftBehind}
	n.applied = n.parse(scaled(0, onNew))

	if got := n.outcome(n.check(parked, onNew)); !strings.HasPrefix(got, "held") {
		t.Errorf("before the copy: got %q, want it held", got)
	}
	n.shell("cp -a old new")
	if got := n.outcome(n.check(parked, onNew)); strings.HasPrefix(got, "held") {
		t.Errorf("after the copy: got %q, want it applied", got)
	}
}

// TestWriters checks a move to a complete copy while some workloads may write.
func TestWriters(t *testing.T) {
	for name, tc := range map[string]struct {
		source, neighbor string
		isRunning        bool
		history          History
		want             string
		wantsStop        bool
	}{
		"none":                        {want: "applied"},
		"its own pod":                 {isRunning: true, want: "applied", wantsStop: true},
		"its own pod after a stop":    {isRunning: true, history: History{CannotStop: true}, want: "held"},
		"a pod that writes an export": {source: "nfs:a", isRunning: true, want: "held"},
		"a neighbor":                  {neighbor: "host:old/part", want: "held"},
		"a neighbor that reads":       {neighbor: "host:old,readOnly: true", want: "applied"},
		"a neighbor that has moved":   {neighbor: "host:new", want: "applied"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			n.shell("cp -a old new")
			if tc.source != "" {
				n.applied = n.parse(runs("app", "app", "/data="+tc.source))
			}
			if tc.isRunning {
				n.run(n.applied[0])
			}
			if tc.neighbor != "" {
				n.others = n.parse(runs("other", "other", "/data="+tc.neighbor))
				n.run(n.others[0])
			}
			found := n.check(tc.history, runs("app", "app", "/data=host:new"))
			if got := n.outcome(found); !strings.HasPrefix(got, tc.want) || (len(found.Writers) > 0) != tc.wantsStop {
				t.Errorf("got %q with the writers %v, want %q", got, found.Writers, tc.want)
			}
		})
	}
}

// A FIFO stands for the device of a claim, whose files only the record of a copy vouches for.
func TestClaimOnADevice(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("mkfifo disk")
	after := runs("app", "app", "/data=claim:new") + claimDoc("new", "storageClassName: static") + staticVolume("pv", "disk")
	for isDone, want := range map[bool]string{false: "held", true: "applied"} {
		moves := datastate.Moves{{From: poddata.HostPath(n.host + "/old"), To: poddata.Claim("default", "new"), Done: isDone}}
		if got := n.outcome(n.check(History{Moves: moves}, after)); !strings.HasPrefix(got, want) {
			t.Errorf("with the copy done: %t, got %q", isDone, got)
		}
	}
}
