//go:build full

package deploy

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testMetricsServer(c *cluster) {
	const (
		deployment = "--namespace=kube-system deployment/metrics-server"
		scale      = "/apis/apps/v1/namespaces/default/deployments/load/scale"
		nodeRow    = `n1 +[1-9]\d*m +\d+% +[1-9]\d*Mi`
	)
	busy := filepath.Join(c.t.TempDir(), "busy")
	testkit.Must(c.t, os.WriteFile(busy, nil, 0o600))
	c.pipe(testdata(c.t, "load.yaml", "${DIR}", filepath.Dir(busy)), "kubectl apply -f -")

	c.step("only the image changes", func(c *cluster) {
		c.pipe(testdata(c.t, "upstream/metrics-server.yaml"), "kubectl apply -f -")
		c.run("kubectl set image "+deployment, "metrics-server="+image(metricsServer))
		c.rolledOut(deployment)
		c.serves("/apis/metrics.k8s.io/v1beta1/nodes/n1", `"cpu"`)
		c.serves("/apis/metrics.k8s.io/v1beta1/namespaces/default/pods?labelSelector=app=load", `"cpu"`)
		c.prints("kubectl top nodes", nodeRow)
		c.prints("kubectl top pods --selector=app=load", `load-\S+ +([1-9]|1\d)\dm `)
	})
	c.step("the autoscaler scales up", func(c *cluster) {
		c.serves(scale, `"spec":{"replicas":2}`)
		testkit.Must(c.t, os.Remove(busy))
	})
	c.step("the base is applied over upstream's", func(c *cluster) {
		c.run("kubectl apply --kustomize", bases+"metrics-server")
		c.rolledOut(deployment)
		c.serves("/apis/metrics.k8s.io/v1/nodes/n1", `"cpu"`)
		c.serves("/apis/metrics.holdfast.dev/v1alpha1/namespaces/default/podstoragemetrics", `"name":"load-`)
	})
	c.step("the autoscaler scales down", func(c *cluster) {
		c.serves(scale, `"spec":{"replicas":1}`)
	})
	c.step("the chart with two replicas and a verified certificate", func(c *cluster) {
		c.run("kubectl delete --kustomize", bases+"metrics-server")
		const install = "helm upgrade --install metrics-server " + charts + "metrics-server --namespace=monitoring --create-namespace" +
			" --set=replicas=2,tls.type=helm,metrics.enabled=true,readinessProbe.periodSeconds=1"
		const caBundle = "kubectl get apiservice v1.metrics.k8s.io --output=jsonpath={.spec.caBundle}"
		c.run(install)
		before := c.run(caBundle)
		c.run(install)
		if after := c.run(caBundle); before == "" || after != before {
			c.t.Errorf("the CA bundle is %q after an upgrade, and was %q", after, before)
		}
		const existing = install + ",tls.type=existingSecret,tls.existingSecret.name=metrics-server --dry-run=server"
		if !strings.Contains(c.run(existing), "caBundle: "+before) {
			c.t.Error("the CA bundle is not taken from an existing Secret")
		}
		if !strings.Contains(c.run(existing, "--set=apiService.caBundle=PEM"), "caBundle: UEVN") {
			c.t.Error("an existing Secret overrides apiService.caBundle")
		}
		c.rolledOut("--namespace=monitoring deployment/metrics-server")
		c.serves("/apis/metrics.k8s.io/v1/nodes/n1", `"cpu"`)
		c.prints("kubectl top nodes", nodeRow)
	})
}
