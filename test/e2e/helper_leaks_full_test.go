//go:build full

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
)

// TestLeaksAreFound leaks resources on purpose, to prove that the check at the end of every test
// detects them.
func TestLeaksAreFound(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("web.yaml", servePod("web", "{containerPort: 8080, hostPort: 18071}"))
	n.running("web-edge-1")
	n.leaksNothing()
	in, err := instance.Open(n.root)
	if err != nil {
		t.Fatal(err)
	}
	uids, err := n.uids()
	if err != nil {
		t.Fatal(err)
	}
	kill(t, n.report().PID) // a running node would clean these up
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	id, uid := strings.Repeat("0123456789abcdef", 4), "00000000-1111-2222-3333-444444444444"
	rule := []string{"-j", "RETURN", "-m", "comment", "--comment", fmt.Sprintf("dnat name: \"holdfast-%s\" id: %q", in.ID, id)}
	iptables := func(do string) {
		t.Helper()
		if out, err := n.run("", "iptables", append([]string{"-w", "-t", "nat", do, "OUTPUT"}, rule...)...); err != nil {
			t.Fatal(out)
		}
	}
	volume := in.Path("kubelet", "pods", uid, "volumes", "v")
	group := filepath.Join("/sys/fs/cgroup/memory", in.CgroupParent(), "kubepods", "pod"+uid)
	task := in.Run("containerd", "io.containerd.runtime.v2.task", "k8s.io", id)
	lease := in.Run("leases", "holdfast-"+in.ID, "10.0.0.99")
	logs := in.Path("logs", "pods", "default_gone_"+uid)
	err = errors.Join(os.MkdirAll(volume, 0o755), syscall.Mount("tmpfs", volume, "tmpfs", 0, "size=64k"), os.Mkdir(group, 0o755),
		os.Mkdir(task, 0o755), os.WriteFile(lease, []byte(id+"\neth0"), 0o600), os.Mkdir(logs, 0o755))
	if err != nil {
		t.Fatal(err)
	}
	iptables("-A")
	found, err := leaks.Left(ctx, n.leakNode(in), uids)
	if err != nil {
		t.Fatal(err)
	}
	if err := containsAll(strings.Join(found, "\n"), "mount "+volume, "directory "+filepath.Dir(filepath.Dir(volume)), "cgroup "+group,
		"directory "+task, "lease 10.0.0.99", "directory "+logs, "firewall: -A OUTPUT"); err != nil {
		t.Error(err)
	}
	iptables("-D")
	if err := errors.Join(syscall.Unmount(volume, 0), os.RemoveAll(filepath.Dir(filepath.Dir(volume))), os.Remove(task), os.Remove(lease),
		os.Remove(group), os.Remove(logs)); err != nil {
		t.Fatal(err)
	}

	// A pod whose manifest is removed while the agent is stopped is leaked as a whole.
	found, err = leaks.Left(ctx, n.leakNode(in), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := containsAll(strings.Join(found, "\n"), "sandbox ", "container ", "directory ", "cgroup ", "mount ", "lease ", "firewall: ", "a shim of",
		"network namespaces: 1 for 0", "links of the bridge: 1 for 0", "snapshot ", "containerd's container "); err != nil {
		t.Error(err)
	}
	if found, err = leaks.Gone(ctx, n.leakNode(in)); err != nil {
		t.Fatal(err)
	}
	if err := containsAll(strings.Join(found, "\n"), "mount ", "process ", "firewall: ", "link ", in.Run(), in.Path("kubelet"), "/sys/fs/cgroup"); err != nil {
		t.Error(err)
	}
	n.up()
}
