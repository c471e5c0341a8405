package applier_test

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
)

func database(name, spec string) string {
	return strings.Replace(deployment(name, "one, volumeMounts: [{name: v, mountPath: /v}]", spec),
		"spec: {containers", "spec: {volumes: [{name: v, hostPath: {path: /srv/db}}], containers", 1)
}

func TestDefaultStrategy(t *testing.T) {
	const strategy = `{.spec.strategy.type} {.metadata.annotations.deployment\.kubernetes\.io/revision}`
	_, cfg := api(t)

	t.Run("it follows the document without a rollout", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		for _, rolling := range []string{"replicas: 2", "strategy: {type: RollingUpdate}", "strategy: {rollingUpdate: {maxSurge: 2}}"} {
			r.update(docs(t, database("db", rolling)))
			c.await("deployments.apps/db", strategy, "RollingUpdate 1")
			r.update(docs(t, database("db", "")))
			c.await("deployments.apps/db", strategy, "Recreate 1")
		}
	})

	t.Run("it waits for the end of a rollout", func(t *testing.T) {
		const autoscaler = `---
{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: busy},
 spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: busy}}}
`
		c, r := newCluster(t, cfg), start(t, cfg)
		c.create("horizontalpodautoscalers.autoscaling", autoscaler)
		r.update(docs(t, database("busy", "")))
		c.await("deployments.apps/busy", strategy, "RollingUpdate 1")
		c.patch("deployments.apps/busy", "{spec: {template: {metadata: {annotations: {restarted: now}}}}}")
		c.await("deployments.apps/busy", "{.status.replicas}", "2") // no pod becomes ready here

		c.delete("horizontalpodautoscalers.autoscaling/busy")
		r.update(docs(t, database("busy", "")+deployment("last", "one", "replicas: 0")))
		c.awaitPresent("deployments.apps/last")
		c.want("deployments.apps/busy", strategy, "RollingUpdate 2")
	})

	t.Run("a release gets it and loses it", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		c.create("deployments.apps", database("chart", ""))
		sync := func(spec string, edited bool) {
			obj := &unstructured.Unstructured{}
			if err := obj.UnmarshalJSON(docs(t, database("chart", spec))[0].Written); err != nil {
				t.Fatal(err)
			}
			if _, _, err := r.SyncStrategy(t.Context(), obj, edited); err != nil {
				t.Fatal(err)
			}
		}
		sync("", false)
		c.await("deployments.apps/chart", strategy, "Recreate 1")
		sync("replicas: 2", true)
		c.await("deployments.apps/chart", strategy, "RollingUpdate 1")
	})
}

func TestHostDataRetainsPasswords(t *testing.T) {
	const member = "name: shop, annotations: {meta.helm.sh/release-name: shop, meta.helm.sh/release-namespace: default}"
	_, cfg := api(t)
	c, r := newCluster(t, cfg), start(t, cfg)
	r.update(nil)
	c.create("secrets", "{apiVersion: v1, kind: Secret, metadata: {"+member+"}}")
	c.create("deployments.apps", strings.Replace(database("shop", ""), "name: shop", member, 1))
	c.await("pods", "{.items[*].metadata.labels.app}", "shop")
	password := c.awaitPresent("secrets/shop")

	shop := types.NamespacedName{Namespace: "default", Name: "shop"}
	deletion := applier.HelmDeletion{Namespace: "default", Name: "shop", Release: shop, Claims: must(r.ReleaseClaims(t.Context(), shop, nil)), Uninstall: true}
	for _, resource := range []string{"deployments.apps", "secrets"} {
		deletion.Resource = schema.ParseGroupResource(resource)
		if err := r.DeleteForHelm(t.Context(), deletion); err != nil {
			t.Fatal(err)
		}
	}
	r.awaitIdle(t)
	c.want("secrets/shop", identity, password)
	if got := must(r.ReleaseClaims(t.Context(), shop, nil)); len(got) != 1 {
		t.Errorf("the data that a new installation finds: got %q, want the host directories", got)
	}
}
