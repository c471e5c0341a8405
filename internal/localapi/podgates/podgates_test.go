package podgates

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWarnings(t *testing.T) {
	var deployment appsv1.Deployment
	testkit.Must(t, yaml.UnmarshalStrict([]byte(`
spec:
  template:
    spec:
      containers:
      - lifecycle: {stopSignal: SIGINT}
        livenessProbe: {httpGet: {port: 8080, protocol: HTTP2}}
        readinessProbe: {grpc: {port: 9090, mode: TLS}}
        volumeMounts: [{name: scratch}, {name: config, bindMountOptions: [noexec]}]
      volumes:
      - {name: scratch, emptyDir: {mode: 0}}
      - {name: config, configMap: {defaultUser: 1000, items: [{key: a, user: 7}]}}
`), &deployment))

	for extended, want := range map[bool][]string{
		true: {"containers[0].volumeMounts[1].bindMountOptions: remove"},
		false: {
			"containers[0].livenessProbe.httpGet.protocol: set",
			"containers[0].readinessProbe.grpc.mode: set",
			"containers[0].volumeMounts[1].bindMountOptions: remove",
			"volumes[0].emptyDir.mode: set",
			"volumes[1].configMap.defaultUser: set",
			"volumes[1].configMap.items[0].user: set",
		},
	} {
		testkit.Must(t, Set(extended))
		before := deployment.DeepCopy()
		var got []string
		for _, w := range Warnings(manifest.Document{Object: &deployment}) {
			got = append(got, fmt.Sprint(strings.TrimPrefix(w.Field, "spec.template.spec."), ": ", strings.Fields(string(w.Hint))[0]))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("extended %t: warnings (-want +got):\n%s", extended, diff)
		}
		if diff := cmp.Diff(before, &deployment); diff != "" {
			t.Errorf("extended %t: the document has changed:\n%s", extended, diff)
		}
	}
}
