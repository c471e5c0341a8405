//go:build full

// Package distros_test joins the cluster kubelet to a real control plane with the default settings
// of Kubernetes distributions.
package distros_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/distros"
	"github.com/holdfast-dev/holdfast/test/harness/distros/distrohost"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// startCluster runs the control plane inside the host, and gives the kubelet its credentials.
const startCluster = `
systemd-run -q --unit=controlplane "$kit/up" -dir /var/lib/controlplane -program "$program"
until grep -qs 'is ready' /var/log/controlplane.log; do systemctl is-active -q controlplane; sleep 1; done
kubectl --kubeconfig /var/lib/controlplane/admin.kubeconfig config view --flatten >"$kubeconfig"
sed -n 's/.*certificate-authority-data: //p' "$kubeconfig" | base64 -d >/etc/kubernetes/pki/ca.crt
`

// anyHost overrides the settings that a test host may not meet. test/guest runs without them.
const anyHost = " --fail-cgroupv1=false --fail-swap-on=false --protect-kernel-defaults=false --eviction-hard="

func TestDistributionsJoin(t *testing.T) {
	testenv.Need(t, "root", "runtime", "controlplane", "kubectl", "busybox", systemdhost.Systemd)
	dir, bin := t.TempDir(), t.TempDir()
	kit := distrohost.Kit{Dir: dir, At: dir, Kubelet: filepath.Join(bin, "kubelet"), Runtime: testenv.RuntimeDir(t)}
	for program, pkg := range map[string]string{kit.Kubelet: "cmd/holdfast-kubelet", filepath.Join(dir, "up"): "test/harness/controlplane/up"} {
		if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, "github.com/holdfast-dev/holdfast/"+pkg).CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v\n%s", pkg, err, out)
		}
	}
	if err := kit.Write(); err != nil {
		t.Fatal(err)
	}
	host := &systemdhost.Host{Dir: t.TempDir()}
	t.Cleanup(func() {
		if err := host.CutPower(t.Context()); err != nil || t.Failed() {
			t.Errorf("the host's end: %v\n%s", err, host.Logs())
		}
	})
	if err := host.Boot(t.Context()); err != nil {
		t.Fatal(err)
	}
	script := func(t *testing.T, text string) {
		t.Helper()
		argv := kit.Command(`export KUBECONFIG="$kubeconfig" KUBECACHEDIR=/run/kubectl; ` + text)
		if out, err := host.Command(t.Context(), append([]string{"timeout", "4m"}, argv...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", text, err, out)
		}
	}
	script(t, "prepare; program='"+testenv.ControlPlane(t)+"'"+startCluster)

	for _, d := range distros.Startable() {
		t.Run(d.Name, func(t *testing.T) {
			script(t, "start_distro "+d.Name+anyHost+"; await kubectl wait --for=condition=Ready node/"+d.Name)
			if distrohost.HasStaticPods(d) {
				script(t, "await kubectl wait --for=jsonpath='{.status.containerStatuses[0].ready}'=true pod/"+d.Name+"-"+d.Name)
			}
		})
	}
}
