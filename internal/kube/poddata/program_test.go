package poddata

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestDuplicates(t *testing.T) {
	const (
		claim = "persistentVolumeClaim: {claimName: data}"
		db    = `{metadata: {namespace: a}, spec: {containers: [{name: c, image: "db:1", volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, ` + claim + `}]}}`
	)
	with := func(old, replacement string) string { return strings.Replace(db, old, replacement, 1) }
	dirs := Directories{{Namespace: "a", Name: "data"}: "hostPath /srv/db", {Namespace: "a", Name: "alias"}: "hostPath /srv/db"}
	programs := func(text string) []Program {
		pod := &corev1.Pod{}
		if err := yaml.UnmarshalStrict([]byte(text), pod); err != nil {
			t.Fatal(err)
		}
		return Programs(pod.Namespace, &pod.Spec)
	}

	for name, tc := range map[string]struct {
		other string
		want  bool
	}{
		"a replica":                   {db, true},
		"another version":             {with("db:1", "docker.io/library/db:2"), true},
		"another path":                {with("/v", "/var/lib"), true},
		"a part of the data":          {with("/v", "/v, subPath: 18"), true},
		"a claim on the directory":    {with("data}", "alias}"), true},
		"a hostPath on the directory": {with(claim, "hostPath: {path: /srv/db/}"), true},
		"a sidecar":                   {with("containers: [{", "initContainers: [{restartPolicy: Always, "), true},
		"an init container":           {with("containers", "initContainers"), false},
		"another image":               {with("db:1", "browser"), false},
		"another command":             {with("name: c", "name: c, command: [cron]"), false},
		"other arguments":             {with("name: c", "name: c, args: [worker]"), false},
		"another namespace":           {with("namespace: a", "namespace: b"), false},
		"a subPathExpr":               {with("/v", "/v, subPathExpr: $(POD)"), false},
		"a read-only mount":           {with("/v", "/v, readOnly: true"), false},
		"a read-only claim":           {with("data}", "data, readOnly: true}"), false},
		"an emptyDir":                 {with(claim, "emptyDir: {}"), false},
	} {
		if got := dirs.Duplicates(programs(db), programs(tc.other)); (len(got) > 0) != tc.want {
			t.Errorf("%s: got %v, want a duplicate: %t", name, got, tc.want)
		}
	}
}

func TestDuplicatePairs(t *testing.T) {
	dirs := Directories{{Namespace: "a", Name: "data"}: "hostPath /srv/db"}
	locations := []Location{
		"hostPath /", "hostPath /srv", "hostPath /srv/db", "hostPath /srv/db-2", "hostPath /srv/db/wal", "hostPath /srv/db2",
		"claim a/data", "claim a/data/wal", "claim a/other", "claim a/other/wal", "claim b/data",
	}
	random := rand.New(rand.NewPCG(1, 2))
	lists := make([][]Program, 60)
	for i := range lists {
		for range random.IntN(4) {
			lists[i] = append(lists[i], Program{Identity{byte(random.IntN(3))}, locations[random.IntN(len(locations))]})
		}
	}

	for i, got := range dirs.DuplicatePairs(lists) {
		var want []int
		for j := range lists {
			if j != i && len(dirs.Duplicates(lists[i], lists[j])) > 0 {
				want = append(want, j)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("list %d, %v: got %v, want %v", i, lists[i], got, want)
		}
	}
}
