package rollout

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestKubectlFields(t *testing.T) {
	const (
		replicas = `{"f:spec":{"f:replicas":{}}}`
		command  = `{"f:spec":{"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"c\"}":{"f:command":{}}}}}}}`
		restart  = `{"f:spec":{"f:template":{"f:metadata":{"f:annotations":{".":{},"f:kubectl.kubernetes.io/restartedAt":{}}}}}}`
	)
	before, paused := new(metav1.Unix(1, 0)), new(metav1.Unix(2, 0))
	type entries = []metav1.ManagedFieldsEntry
	entry := func(manager string, at *metav1.Time, fields string) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{Manager: manager, Time: at, FieldsV1: metav1.NewFieldsV1(fields)}
	}

	for name, tc := range map[string]struct {
		entries entries
		want    string
	}{
		"an added field":       {entries{entry("kubectl-edit", paused, command)}, `spec.template.spec.containers[name="c"].command`},
		"scaling":              {entries{entry("kubectl", nil, replicas)}, "spec.replicas"},
		"before the pause":     {entries{entry("kubectl-edit", before, command)}, ""},
		"added to the files":   {entries{entry("kubectl-edit", paused, command), entry("holdfast-manifests", paused, command)}, ""},
		"a controller's field": {entries{entry("autoscaler", paused, replicas)}, ""},
		"a restart":            {entries{entry("kubectl-rollout", paused, restart)}, ""},
	} {
		if got := strings.Join(KubectlFields(&metav1.ObjectMeta{ManagedFields: tc.entries}, paused.Time), " "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
