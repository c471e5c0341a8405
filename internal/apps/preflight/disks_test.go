package preflight

import (
	"context"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// testDisks are the disks of a node on which each path with the word "away" is on a missing disk.
type testDisks struct{}

func (testDisks) AwaitedHostDisk(_ context.Context, path, _ string) *health.Problem {
	if strings.Contains(path, "away") {
		return &health.Problem{Message: "it is not mounted"}
	}
	return nil
}

func (d testDisks) AwaitedClaimDisk(ctx context.Context, pv *v1.PersistentVolume, _ *v1.PersistentVolumeClaim, _ string) *health.Problem {
	return d.AwaitedHostDisk(ctx, pv.Name, "")
}

func TestCheckDisks(t *testing.T) {
	const (
		held     = "web: would wait for a disk: it is not mounted"
		away     = "volumes: [{name: v, hostPath: {path: /nonexistent/away}}]"
		readOnly = "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"
		follows  = "volumeMounts: [{name: v, mountPath: /v, mountPropagation: HostToContainer}]"
	)
	with := func(field, document string) string {
		return strings.Replace(document, "spec: {", "spec: {"+field+", ", 1)
	}
	writer, reader := web("web:1", mount, away), web("web:1", readOnly, away)
	edited := func(document string) string { return strings.Replace(document, "web:1", "web:2", 1) }

	for name, tc := range map[string]struct {
		before, after, want string
		restores            bool
	}{
		"the pod is stopped first":   {before: writer, after: edited(writer), want: held},
		"the old pod keeps serving":  {before: reader, after: edited(reader), want: held},
		"a claim":                    {before: web("web:1", mount, claim), after: web("web:2", mount, claim), want: held},
		"its first replica":          {before: with("replicas: 0", writer), after: writer, want: held},
		"a rollback stops a pod":     {before: edited(writer), after: writer, restores: true, want: held},
		"a rollback stops none":      {before: edited(reader), after: reader, restores: true},
		"the edit removes the disk":  {before: reader, after: web("web:1", "", "")},
		"the edit replaces no pod":   {before: writer, after: writer + "\n---\n" + settings("a: b")},
		"no replica":                 {before: writer, after: with("replicas: 0", edited(writer))},
		"a paused rollout":           {before: writer, after: with("paused: true", edited(writer))},
		"the mount may appear later": {before: web("web:1", follows, away), after: web("web:2", follows, away)},
		"a directory that is new":    {before: web("web:1", "", ""), after: web("web:1", mount, "volumes: [{name: v, hostPath: {path: /nonexistent/new}}]")},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, tc.before, tc.after)
			r.Restores = tc.restores
			n := servingNode(r.Before...)
			bound := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data"}}
			bound.Spec.VolumeName = "away"
			bound.Status.Phase = v1.ClaimBound
			n.objects = append(n.objects, bound, &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "away"}})
			n.wantHold(t, r, tc.want)
		})
	}
}
