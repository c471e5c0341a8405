package podgates

import (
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

	testkit.Must(t, Set())
	before := deployment.DeepCopy()
	var got []string
	for _, w := range Warnings(manifest.Document{Object: &deployment}) {
		got = append(got, w.Field)
	}
	if diff := cmp.Diff(got, []string{"spec.template.spec.containers[0].volumeMounts[1].bindMountOptions"}); diff != "" {
		t.Errorf("warnings (-got +want):\n%s", diff)
	}
	if diff := cmp.Diff(before, &deployment); diff != "" {
		t.Errorf("the document has changed:\n%s", diff)
	}
}
