package storefile

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWritableHostPaths(t *testing.T) {
	const deployment = `{"apiVersion":"apps/v1","kind":"Deployment","spec":{"template":{"spec":{
		"volumes":[{"name":"v","hostPath":{"path":%q,"type":%q}}],
		"containers":[{"volumeMounts":[{"name":"v","readOnly":%t}]}]}}}}`
	for _, test := range []struct {
		path, kind string
		readOnly   bool
		named      bool
	}{
		{path: "/srv/media", named: true},
		{path: "/devices", kind: "DirectoryOrCreate", named: true},
		{path: "/srv/media", readOnly: true},
		{path: "/srv/docker.sock", kind: "Socket"},
		{path: "/dev"},
	} {
		got := read(t, write{"deployments/web/d", fmt.Sprintf(deployment, test.path, test.kind, test.readOnly)}).Host
		if (len(got.Volumes) == 1) != test.named || (len(got.Writable) == 1) != test.named {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestTemplateCountsOnlyIfItsPodsAreAdmitted(t *testing.T) {
	const (
		annotations = `"annotations": {"backup.holdfast.dev/v": "frozen"}`
		spec        = `"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/srv"}}], "containers": [{"volumeMounts": [{"name": "v"}]}]}`
		meta        = `"metadata": {"namespace": "web", "name": "x"}`
		template    = `"spec": {"template": {"metadata": {` + annotations + `}, ` + spec + `}}`
		namespace   = `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "web", "labels": {%s}}}`
	)
	for resource, object := range map[string]string{
		"deployments":  `{"apiVersion": "apps/v1", "kind": "Deployment", ` + meta + `, ` + template + `}`,
		"statefulsets": `{"apiVersion": "apps/v1", "kind": "StatefulSet", ` + meta + `, ` + template + `}`,
		"daemonsets":   `{"apiVersion": "apps/v1", "kind": "DaemonSet", ` + meta + `, ` + template + `}`,
		"cronjobs":     `{"apiVersion": "batch/v1", "kind": "CronJob", ` + meta + `, "spec": {"jobTemplate": {` + template + `}}}`,
		"pods":         `{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "web", "name": "x", ` + annotations + `}, ` + spec + `}`,
	} {
		for _, test := range []struct {
			defaultLevel, labels string
			counts               bool
		}{
			{counts: true},
			{defaultLevel: "baseline"},
			{labels: `"pod-security.kubernetes.io/enforce": "restricted"`},
		} {
			// The store is read backwards, so the object comes before its namespace.
			path := database(t, write{"namespaces/web", fmt.Sprintf(namespace, test.labels)}, write{resource + "/web/x", object})
			contents, err := Read(path, test.defaultLevel)
			testkit.Must(t, err)

			var got, want []string
			for _, v := range contents.Host.Volumes {
				got = append(got, v.Mode)
			}
			switch {
			case test.counts:
				want = []string{"frozen"}
			case resource == "pods":
				want = []string{""}
			}
			if !slices.Equal(got, want) || len(contents.Host.Writable) != len(want) || (len(contents.Host.Ignored) == 0) != test.counts {
				t.Errorf("%s, %+v: got %+v, want the modes %q", resource, test, contents.Host, want)
			}
		}
	}
}
