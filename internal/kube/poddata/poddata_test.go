package poddata

import (
	"fmt"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestDefaultsToRecreate(t *testing.T) {
	const (
		mount = "volumeMounts: [{name: v, mountPath: /v}]"
		claim = "volumes: [{name: v, persistentVolumeClaim: {claimName: db}}]"
	)
	host := func(source string) string { return "volumes: [{name: v, hostPath: {path: " + source + "}}]" }
	for name, tc := range map[string]struct {
		spec, container, pod string
		want                 bool
	}{
		"claim":              {"", mount, claim, true},
		"scaled to zero":     {"replicas: 0", mount, claim, true},
		"empty strategy":     {"strategy: {}", mount, claim, true},
		"block volume":       {"", "volumeDevices: [{name: v, devicePath: /v}]", claim, true},
		"init container":     {"", "", "initContainers: [{name: i, " + mount + "}], " + claim, true},
		"host directory":     {"", mount, host("/srv/db"), true},
		"directory in /etc":  {"", mount, host("/etc/pihole"), true},
		"removable disk":     {"", mount, host("/run/media/disk"), true},
		"part of the root":   {"", "volumeMounts: [{name: v, mountPath: /v, subPath: srv/db}]", host("/"), true},
		"NFS":                {"", mount, "volumes: [{name: v, nfs: {server: nas, path: /db}}]", true},
		"host port":          {"", "ports: [{containerPort: 80, hostPort: 80}]", "", true},
		"host network":       {"", "", "hostNetwork: true", true},
		"no data":            {"", "ports: [{containerPort: 80}]", "", false},
		"two replicas":       {"replicas: 2", mount, claim, false},
		"named type":         {"strategy: {type: RollingUpdate}", mount, claim, false},
		"named parameters":   {"strategy: {rollingUpdate: {maxSurge: 1}}", mount, claim, false},
		"read-only mount":    {"", "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]", claim, false},
		"unmounted claim":    {"", "", claim, false},
		"emptyDir":           {"", mount, "volumes: [{name: v, emptyDir: {}}]", false},
		"time zone":          {"", mount, host("/etc/localtime"), false},
		"kernel modules":     {"", mount, host("/lib/modules/"), false},
		"device":             {"", mount, host("/dev/dri"), false},
		"socket by its name": {"", mount, host("/srv/api.sock"), false},
		"socket by its type": {"", mount, host("/srv/api, type: Socket"), false},
	} {
		t.Run(name, func(t *testing.T) {
			written, err := yaml.YAMLToJSON(fmt.Appendf(nil,
				"{apiVersion: apps/v1, kind: Deployment, spec: {template: {spec: {containers: [{name: c, %s}], %s}}, %s}}", tc.container, tc.pod, tc.spec))
			if err != nil {
				t.Fatal(err)
			}
			if got := DefaultsToRecreate(written); got != tc.want {
				t.Errorf("got %t, want %t", got, tc.want)
			}
		})
	}
}

func TestDefaultsToMinReady(t *testing.T) {
	for name, test := range map[string]struct {
		spec, container string
		want            bool
	}{
		"the shortest":        {want: true},
		"a rolling update":    {spec: `"strategy": {"type": "RollingUpdate"},`, want: true},
		"a liveness probe":    {container: `"livenessProbe": {}`, want: true},
		"a readiness probe":   {container: `"readinessProbe": {}`},
		"a startup probe":     {container: `"startupProbe": {}`},
		"its own time":        {spec: `"minReadySeconds": 0,`},
		"a short deadline":    {spec: `"progressDeadlineSeconds": 5,`},
		"Recreate":            {spec: `"strategy": {"type": "Recreate"},`},
		"Recreate by default": {container: `"ports": [{"hostPort": 80}]`},
	} {
		written := `{"apiVersion": "apps/v1", "kind": "Deployment", "spec": {` + test.spec + `"template": {"spec": {"containers": [{` + test.container + `}]}}}}`
		if got := DefaultsToMinReady([]byte(written)); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestOverlaps(t *testing.T) {
	for _, tc := range []struct {
		a, b Location
		want bool
	}{
		{"claim ns/db", "claim ns/db", true},
		{"claim ns/db", "claim ns/db/part", true},
		{"claim ns/db/one", "claim ns/db/two", false},
		{"claim ns/db", "claim other/db", false},
		{"hostPath /srv/db", "hostPath /srv/db2", false},
		{"hostPath /srv/db/wal", "hostPath /srv/db", true},
	} {
		if got := tc.a.Overlaps(tc.b); got != tc.want {
			t.Errorf("%s and %s: got %t, want %t", tc.a, tc.b, got, tc.want)
		}
	}
}
