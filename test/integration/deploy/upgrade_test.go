//go:build full

package deploy

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// takeoverFlags are those of the switch from upstream's generated YAML. With server-side apply,
// kubectl would remain a manager of every field that the takeover leaves unchanged, and the first
// upgrade that changes one would fail with a conflict. Upgrades inherit the release's apply method.
const takeoverFlags = "--take-ownership --server-side=false"

func TestUpgradeAfterSwitch(t *testing.T) {
	testenv.Need(t, "controlplane", "kubectl", "helm")
	const release, daemonSet = "local-static-provisioner " + charts + "local-static-provisioner --values=- ", "daemonset/local-static-provisioner"
	env := []string{"KUBECONFIG=" + controlplane.Start(t, controlplane.Config{}).Kubeconfig(), "KUBECACHEDIR=" + t.TempDir()}
	run := func(stdin, line string) string {
		t.Helper()
		out, err := execute(t.Context(), env, stdin, line)
		testkit.Must(t, err)
		return out
	}
	values := testdata(t, "takeover.yaml", "${DISKS}", "/mnt")
	run(testdata(t, "upstream/provisioner.yaml", "${DISKS}", "/mnt"), "kubectl apply -f -")
	run("", "kubectl set env "+daemonSet+" JOB_CONTAINER_IMAGE="+image(provisioner))
	run("", "kubectl set image "+daemonSet+" provisioner="+image(provisioner))
	run(values, "helm install "+release+takeoverFlags)

	run(values, "helm upgrade "+release+"--set=image=holdfast.local/next:1,livenessProbe.periodSeconds=7")
	if got := run("", "kubectl get --output=jsonpath={.spec} "+daemonSet); strings.Contains(got, image(provisioner)) ||
		!strings.Contains(got, "holdfast.local/next:1") || !strings.Contains(got, `"periodSeconds":7`) || !strings.Contains(got, "provisioner-state") {
		t.Errorf("the upgrade was not applied: %s", got)
	}
}
