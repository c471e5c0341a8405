package rollout

import (
	"cmp"
	"context"
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCheckMounts(t *testing.T) {
	const at = "volumeMounts: [{name: v, mountPath: /lib/db}]"
	on := func(source string) string { return web("app:1", at, "volumes: [{name: v, "+source+"}]") }
	onClaim := web("app:1", at, claim)
	onTemplate := strings.NewReplacer("Deployment", "StatefulSet", "selector:",
		"volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}], selector:",
	).Replace(web("app:1", at, ""))
	const usesSettings = ", envFrom: [{configMapRef: {name: settings}}]"

	for name, tc := range map[string]struct {
		// before is onClaim by default. The edit gives it this path, these fields and the image app:2.
		before, path, fields string
		// rename has further replacements in the new version.
		rename []string
		// volume is the VOLUME of the new image, and config the data of its ConfigMap.
		volume, config, pod    string
		failed, restores, held bool
	}{
		"a claim":            {path: "/lib/bd", held: true},
		"a claim template":   {before: onTemplate, path: "/lib/bd", held: true},
		"a host directory":   {before: on("hostPath: {path: /srv/db}"), path: "/lib/bd", held: true},
		"a temporary volume": {before: on("emptyDir: {}"), path: "/lib/bd"},
		"another spelling":   {path: "/lib/db/"},
		"a second mount":     {path: "/lib/db}, {name: v, mountPath: /copy"},
		"a rollback":         {path: "/lib/bd", restores: true},

		"a renamed workload":  {path: "/lib/bd", rename: []string{"web", "site"}, held: true},
		"other renames":       {path: "/lib/bd", rename: []string{"name: c,", "name: main,", "name: v,", "name: data,"}, held: true},
		"only renames":        {path: "/lib/db", rename: []string{"web", "site", "name: v,", "name: data,"}},
		"another image":       {path: "/lib/bd", rename: []string{"app:2", "fork:1"}, held: true},
		"a different program": {path: "/lib/bd", rename: []string{"web", "site", "app:2", "other:1"}},

		"a subPath":                         {path: "/lib/db, subPath: db", volume: "/lib/db", held: true},
		"the repair of a failing revision":  {path: "/lib/db, subPath: db", pod: "crashing", failed: true},
		"a good revision that is not ready": {path: "/lib/bd", pod: "crashing", held: true},
		"another workload has failed":       {path: "/lib/bd", failed: true, held: true},

		"away from the VOLUME":         {path: "/lib/bd", volume: "/lib/db", held: true},
		"to the VOLUME":                {path: "/data", volume: "/data"},
		"above the VOLUME":             {path: "/srv", volume: "/srv/data"},
		"the VOLUME has moved up":      {path: "/lib", volume: "/lib"},
		"the VOLUME has not moved up":  {path: "/lib", volume: "/lib/db", held: true},
		"down to a VOLUME that it had": {path: "/lib/db/data", volume: "/lib/db/data", held: true},

		"an argument names it":       {path: "/data", fields: ", args: [--dir=/data]"},
		"a variable names a file":    {path: "/data", fields: `, env: [{name: DB, value: "sqlite:///data/db"}]`},
		"a ConfigMap names it":       {path: "/data", fields: usesSettings, config: `conf: "dir /data;"`},
		"an unrelated ConfigMap":     {path: "/lib/bd", fields: usesSettings, config: `conf: "dir /lib/db;"`, held: true},
		"a setting with that prefix": {path: "/lib/d", fields: ", args: [--dir=/lib/db]", held: true},
	} {
		t.Run(name, func(t *testing.T) {
			before := cmp.Or(tc.before, onClaim)
			after := strings.NewReplacer("mountPath: /lib/db}]", "mountPath: "+tc.path+"}]"+tc.fields, "app:1", "app:2").Replace(before)
			after = strings.NewReplacer(tc.rename...).Replace(after)
			edit := Edit{Before: parse(t, before), After: parse(t, after, settings(tc.config)), Restores: tc.restores, NeverWorked: tc.failed}
			cluster := Cluster{Client: fake.NewClientset(), ImageVolumes: func(_ context.Context, image string) ([]string, error) {
				return strings.Fields(map[string]string{"app:2": tc.volume}[image]), nil
			}}

			problems, err := cluster.checkRemounts(t.Context(), edit, edit.remounts(), snapshotOf(1, podIn(cmp.Or(tc.pod, "ready"), "old", epoch), epoch))
			testkit.Must(t, err)
			if held := len(problems) > 0; held != tc.held {
				t.Errorf("got %v, want held: %t", problems, tc.held)
			}
		})
	}
}
