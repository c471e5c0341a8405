//go:build full

package e2e

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// ownChart is a HelmChart in the form of a saved document, and ownChartKind the CRD of the owner's helm-controller.
const (
	ownChart     = `{"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": {"name": "shop", "namespace": "default"}, "spec": {"chart": "shop"}}`
	ownChartKind = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: helmcharts.helm.cattle.io}, spec: {
  group: helm.cattle.io, scope: Namespaced, names: {kind: HelmChart, plural: helmcharts},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`
)

// TestUpgradeIsRefused gives the last release what this version no longer supports. The guard's check stops each
// upgrade, until the owner has taken the step that it names.
func TestUpgradeIsRefused(t *testing.T) {
	t.Parallel()
	released := releasedBinary(t)
	h := bootGuardedHost(t, released)
	container := h.container()
	upgrade := func() error { return h.upgradeTo(`exec ` + holdfastBin + ` "$@"`) }
	wantRefusal := func(step string) {
		t.Helper()
		if err := upgrade(); err == nil {
			t.Fatalf("the upgrade succeeded, want the step %q", step)
		}
		h.wantAgent(released)
		h.wantProblem(health.UpgradeFailed, step)
	}

	h.configure(webhookSettings + "waitForDevices: false")
	wantRefusal("remove the hostPath volumes of devices")
	h.configure(webhookSettings + "waitForDevices: true")

	// The last release applies HelmCharts to the API if its state has one, as after an upgrade from 0.2.0.
	const chartFile = "/var/lib/holdfast/manifests/shop.yaml"
	h.writeFile("/var/lib/kind.yaml", ownChartKind)
	h.must("holdfast kubectl apply -f /var/lib/kind.yaml; systemctl stop holdfast")
	h.writeFile(chartFile, ownChart)
	h.writeFile("/var/lib/holdfast/state/applied.json",
		`{"version": 1, "applications": true, "documents": [{"file": "shop.yaml", "line": 1, "namespace": "default", "written": `+ownChart+`}]}`)
	h.must("systemctl start holdfast")
	h.eventually("holdfast kubectl get helmchart shop")

	wantRefusal("your own helm-controller")
	h.must("! " + holdfastBin + " restart 2>/var/lib/refusal; grep helm-controller /var/lib/refusal")
	h.must("systemctl stop holdfast; ! " + holdfastBin + " up 2>/var/lib/refusal; grep helm-controller /var/lib/refusal; systemctl start holdfast")
	h.must("holdfast kubectl get helmchart shop; rm " + chartFile)
	h.eventually("holdfast kubectl get helmchart shop 2>&1 | grep NotFound")
	h.eventually("! grep HelmChart /var/lib/holdfast/state/applied.json")

	if err := upgrade(); err != nil {
		t.Fatal(err)
	}
	h.wantAgent(holdfastBin)
	if got := h.container(); got != container {
		t.Errorf("the container is process %s, want %s", got, container)
	}
}
