//go:build full

package kubeadm

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestControlPlaneMigration follows docs/cluster/migration.md on a control plane node that kubeadm
// set up with the upstream kubelet. Neither switch may restart a container or replace a pod.
func TestControlPlaneMigration(t *testing.T) {
	ctx, c := t.Context(), Start(t, Config{})
	testenv.Need(t, c.config.bin("tools", "upstream-kubelet"))
	n, err := c.AddNode(ctx, "first")
	testkit.Must(t, err)
	testkit.Must(t, c.InstallUpstreamKubelet(ctx, n))
	testkit.Must(t, c.Init(ctx, n))
	await(t, c, "apply", "--filename=testdata/server.yaml")
	checkKubelet(t, c, "before")
	containers, pods := runningContainers(t, n), systemPods(t, c)
	if got := strings.Count(pods, "source=file"); got != 4 {
		t.Fatalf("found %d mirror pods, want those of etcd and the control plane:\n%s", got, pods)
	}

	for _, step := range []struct{ name, binary, script string }{
		{"holdfast", "holdfast-kubelet", `holdfast kubelet config validate --in-place
			systemctl disable --now kubelet
			systemctl enable --now holdfast-kubelet`},
		{"upstream", "upstream-kubelet", `systemctl disable --now holdfast-kubelet
			systemctl enable --now kubelet`},
	} {
		_, err := n.Shell(ctx, step.script)
		testkit.Must(t, err)
		checkKubelet(t, c, step.name)
		binary, err := n.Shell(ctx, "readlink /proc/$(systemctl show --value --property=MainPID kubelet)/exe")
		if !strings.HasSuffix(binary, "/"+step.binary) {
			t.Fatalf("after the switch to %s, kubelet.service runs %q (%v)", step.name, binary, err)
		}
		if diff := cmp.Diff(containers, runningContainers(t, n)); diff != "" {
			t.Errorf("after the switch to %s: running containers (-before +after):\n%s", step.name, diff)
		}
		if diff := cmp.Diff(pods, systemPods(t, c)); diff != "" {
			t.Errorf("after the switch to %s: pods (-before +after):\n%s", step.name, diff)
		}
	}
}

// checkKubelet takes a new pod through its life, in which it calls the Service, and waits until all
// other pods are ready.
func checkKubelet(t *testing.T, c *Cluster, pod string) {
	t.Helper()
	await(t, c, "run", pod, "--image="+runtimehost.DemoImage, "--image-pull-policy=Never", "--", "pause")
	checkService(t, c, pod)
	await(t, c, "delete", "pod", pod, "--ignore-not-found")
	await(t, c, "wait", "--for=condition=Ready", "pods", "--all", "--all-namespaces")
}

// runningContainers returns the ID and the PID of each running container and sandbox.
func runningContainers(t *testing.T, n *Node) []string {
	t.Helper()
	out, err := n.Run(t.Context(), "ctr", "--namespace=k8s.io", "tasks", "list")
	testkit.Must(t, err)
	var running []string
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[2] == "RUNNING" {
			running = append(running, fields[0]+" "+fields[1])
		}
	}
	if len(running) == 0 {
		t.Fatalf("no running container in:\n%s", out)
	}
	slices.Sort(running)
	return running
}

// systemPods returns a line for each pod in kube-system. The hash is the UID of a static pod.
func systemPods(t *testing.T, c *Cluster) string {
	t.Helper()
	const annotation = `.metadata.annotations.kubernetes\.io/config\.`
	return await(t, c, "get", "pods", "--namespace=kube-system", `--output=jsonpath={range .items[*]}{.metadata.name} uid={.metadata.uid} `+
		`source={`+annotation+`source} hash={`+annotation+`hash} ip={.status.podIP} restarts={.status.containerStatuses[*].restartCount}{"\n"}{end}`)
}
