package storefile

import (
	"fmt"
	"testing"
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
		_, got := volumesOf(fmt.Appendf(nil, deployment, test.path, test.kind, test.readOnly))
		if (len(got) == 1) != test.named {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
