package datacheck

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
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
		"replicas that were scaled away": {
			before: set("a"), after: runs("StatefulSet b", "app", "/data=template:data"),
			want: []string{"claim default/data-a-0 > claim default/data-b-0, created with map[a:b]", "claim default/data-a-1 > claim default/data-b-1, created with map[a:b]"},
		},
		"a partial copy": {
			before: app("/data=host:old"), after: app("/data=host:new"), prepare: "mkdir new; head -c 3 old/table >new/table",
			want: []string{"hostPath /HOST/old > hostPath /HOST/new, replacing"},
		},
		"the workload's name counts, not the claim's": {
			before: two, after: runs("home/db", "app", "/data=claim:files") + claimDoc("home/files", "") + runs("web", "app", "/data=claim:files"),
			want: []string{"claim default/rows > claim home/files, created with map[]"},
		},
		"a volume and a part of it": {
			before: app("/a=host:old", "/b=host:old/part"), after: app("/a=host:new", "/b=host:new/part"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
		},
		"to the parent": {
			before: app("/data=host:db/data"), after: app("/data=host:db"),
			want: []string{"hostPath /HOST/db/data > hostPath /HOST/db, replacing"},
		},
		"another image": {
			before: app("/data=host:old"), after: runs("app", "fork", "/data=host:new"),
			want: []string{"hostPath /HOST/old > hostPath /HOST/new"},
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
		"other files":          {before: app("/data=host:old"), after: app("/data=host:new"), prepare: "mkdir new; touch new/photo", want: []string{`such as "photo"`}},
		"a newer file":         {before: app("/data=host:old"), after: app("/data=host:new"), prepare: "touch -d 2001-01-01 old/table; mkdir new; echo x >new/table", want: []string{"--overwrite"}},
		"a directory per pod":  {before: app("/data=host:old"), after: app(`/data=host:new,subPathExpr: "$(POD)"`), want: []string{"each pod has its own directory"}},
		"a single file":        {before: app("/data=host:old"), after: app("/data=host:new"), prepare: "rm -r old; echo 1 >old", want: []string{"is not a directory"}},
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
				if strings.Contains(string(p.Hint), `--move-data"`) != (err == nil) {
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
				if m.Replace {
					text += ", replacing"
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

func TestMoveKeepsTheFilesOfAnotherWorkload(t *testing.T) {
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.others = n.parse(runs("other", "other", "/data=host:new,readOnly: true"))
	n.shell("mkdir new; touch new/photo")
	err := n.check(History{PlansMove: true, Overwrite: true}, runs("app", "app", "/data=host:new")).Move.Check()
	if !strings.Contains(fmt.Sprint(err), "so they must stay") {
		t.Errorf("got %v, want the move rejected", err)
	}
	if got := string(n.check(History{}, runs("app", "app", "/data=host:new")).Problems[0].Hint); !strings.Contains(got, "merge") || strings.Contains(got, "copy all") {
		t.Errorf("got the remedy %q, want no copy over the other workload's files", got)
	}
}

func TestOutdatedCopyIsReplacedUnlessAWorkloadWritesIt(t *testing.T) {
	for mount, isRejected := range map[string]bool{"/data=host:new": true, "/data=host:new,readOnly: true": false} {
		n := newDataNode(t, runs("app", "app", "/data=host:old"))
		n.others = n.parse(runs("other", "other", mount))
		n.shell("mkdir new; echo theirs >new/db; touch -d yesterday new/db new; echo newer data >old/db")
		err := n.check(History{PlansMove: true}, runs("app", "app", "/data=host:new")).Move.Check()
		if errors.Is(err, errMustStay) != isRejected || (!isRejected && err != nil) {
			t.Errorf("%s: got %v, want rejected %t", mount, err, isRejected)
		}
	}
}

func TestFewFilesInAVolumeOfTheImage(t *testing.T) {
	before := runs("app", "app")
	for mount, isHeld := range map[string]bool{"/data=host:new": true, "/data=emptyDir": false, "/other=host:new": false} {
		n := newDataNode(t, before)
		n.shell("mkdir image; touch image/dump")
		pod, _ := n.parse(before)[0].Pod()
		data := ImageData{Workload: n.parse(before)[0].Key, Container: pod.Spec.Containers[0].Name, Path: "/data", Dir: n.host + "/image", IsSmall: true}
		got := n.check(History{ImageData: []ImageData{data}}, runs("app", "app", mount)).Problems
		if (len(got) > 0) != isHeld || isHeld && !strings.Contains(string(got[0].Hint), "--move-data") {
			t.Errorf("%s: got %v, want held %t", mount, got, isHeld)
		}
	}
}

func TestRemedyForAVolumeWithAnotherMount(t *testing.T) {
	testenv.Need(t, "root")
	n := newDataNode(t, runs("app", "app", "/data=host:old"))
	n.shell("mkdir old/films")
	disktest.Tmpfs(t, n.host+"/old/films")
	got := string(n.check(History{}, runs("app", "app", "/data=host:new")).Problems[0].Hint)
	if strings.Contains(got, "--move-data") || !strings.Contains(got, "is another mount") {
		t.Errorf("got %q, want a copy by hand", got)
	}
}
