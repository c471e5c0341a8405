package poddata

import (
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
