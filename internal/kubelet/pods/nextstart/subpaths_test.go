package nextstart

import (
	"context"
	"fmt"
	"runtime"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestEmptySubPathVariable(t *testing.T) {
	const label = `{fieldRef: {fieldPath: "metadata.labels['tenant']"}}`
	for name, tc := range map[string]struct {
		meta, source string
		want         health.Code
	}{
		"set":               {meta: "labels: {tenant: a}", source: label},
		"empty":             {source: label, want: health.WouldNotRestart},
		"from a ConfigMap":  {source: "{configMapKeyRef: {name: a, key: k}}", want: health.WouldNotRestart},
		"unreadable source": {source: "{configMapKeyRef: {name: unknown, key: k}}"},
	} {
		t.Run(name, func(t *testing.T) {
			n := testNode(t, "")
			container := "env: [{name: T, valueFrom: " + tc.source + "}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(T)}]"
			var got health.Code
			for _, p := range Problems(t.Context(), n, []*v1.Pod{runningPod(t, tc.meta, container, "volumes: [{name: v, emptyDir: {}}]")}) {
				got += p.Code
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestEnvironmentIsIndexedOnce(t *testing.T) {
	pod := runningPod(t, "", "env: []", "volumes: [{name: v, emptyDir: {}}]")
	c := &pod.Spec.Containers[0]
	for i := range 1000 {
		c.Env = append(c.Env, v1.EnvVar{Name: fmt.Sprint("V", i)})
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "v", SubPathExpr: "$(V0)"})
	}
	n := testNode(t, "")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	causes := n.emptyVariables(t.Context(), pod)
	runtime.ReadMemStats(&after)
	if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 10 || len(causes) != 1000 {
		t.Errorf("allocated %d MiB for %d causes", allocated, len(causes))
	}
}

func TestEvaluationStopsWithContext(t *testing.T) {
	pod := runningPod(t, "", "env: [{name: T}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(T)}]", "volumes: [{name: v, emptyDir: {}}]")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	n := testNode(t, "")
	lacking := runningPod(t, "", "envFrom: [{secretRef: {name: gone}}]", "")
	if got := Problems(ctx, n, []*v1.Pod{lacking}); len(got) != 1 {
		t.Errorf("got %v, want the warning that needs no expansion", got)
	}
	if got := n.emptyVariables(ctx, pod); len(got) > 0 {
		t.Errorf("evaluated a container: %v", got)
	}
}
