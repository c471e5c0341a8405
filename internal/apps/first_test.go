package apps

import (
	"context"
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestCopiesHoldEachOther(t *testing.T) {
	const database = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: db, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, hostPath: {path: /srv/db}}]}}}}`
	var set manifestdir.Set
	for _, name := range []string{"original", "a", "b"} {
		set.Documents = append(set.Documents, apikinds.NewParser().Parse(name+".yaml", fmt.Appendf(nil, database, name)).Documents...)
	}
	c := &Controller{}
	c.cfg.Cluster = &rollout.Cluster{ImageVolumes: func(context.Context, string) ([]string, error) { return []string{"/v"}, nil }}
	follow(c, newInput(set, true), "original")
	c.apps["original"].objects = c.apps["original"].documents()

	isHeld := func(name string) bool {
		a := c.apps[name]
		p := plan{to: *a.desired}
		others := c.others(a, p)
		a.forward = newCheck(c.evaluate(t.Context(), p, others))
		return p.mayHarm(c.cfg.Cluster, others) && len(a.forward.plan.problems) > 0
	}
	if !isHeld("a") || !isHeld("b") {
		t.Fatal("a copy starts beside its original")
	}
	delete(c.apps, "original")
	if !isHeld("a") || !isHeld("b") {
		t.Fatal("two copies start together")
	}
	delete(c.apps, "b")
	if isHeld("a") {
		t.Error("the last copy is still held")
	}
}
