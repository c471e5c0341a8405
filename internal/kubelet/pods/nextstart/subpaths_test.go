package nextstart

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestEmptySubPathVariable(t *testing.T) {
	const label = `{fieldRef: {fieldPath: "metadata.labels['tenant']"}}`
	for name, tc := range map[string]struct {
		meta, source string
		lenient      bool
		want         health.Code
	}{
		"set":               {meta: "labels: {tenant: a}", source: label},
		"strict":            {source: label, want: health.WouldNotRestart},
		"lenient":           {source: label, lenient: true, want: health.EmptySubPathVariable},
		"from a ConfigMap":  {source: "{configMapKeyRef: {name: a, key: k}}", want: health.WouldNotRestart},
		"unreadable source": {source: "{configMapKeyRef: {name: unknown, key: k}}"},
	} {
		t.Run(name, func(t *testing.T) {
			n := testNode(t, "")
			n.LenientSubPathExpr = tc.lenient
			container := "env: [{name: T, valueFrom: " + tc.source + "}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(T)}]"
			var got health.Code
			for _, p := range Problems(n, []*v1.Pod{runningPod(t, tc.meta, container, "volumes: [{name: v, emptyDir: {}}]")}) {
				got += p.Code
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
