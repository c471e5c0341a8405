//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// confiningSettings let pods do more than the default allows.
const confiningSettings = `  allowedUnsafeSysctls: [net.core.somaxconn, "user.*"]
`

// testSeccomp checks that each seccomp profile type is applied, and that a pod without a profile
// gets the node's default.
func testSeccomp(t *testing.T, n *node) {
	const profile = `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}`
	if err := os.WriteFile(filepath.Join(n.root, "kubelet", "seccomp", "no-directories.json"), []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	const script = `cat /proc/self/status | while read a b; do test "$a" = Seccomp: && echo $b; done; mkdir /tmp/x 2>/dev/null && echo made`
	for name, test := range map[string]struct{ profile, want string }{
		"none":       {"{}", "2\nmade\n"}, // the default
		"unconfined": {"{seccompProfile: {type: Unconfined}}", "0\nmade\n"},
		"privileged": {"{privileged: true}", "0\nmade\n"},
		"runtimes":   {"{seccompProfile: {type: RuntimeDefault}}", "2\nmade\n"},
		"ours":       {"{seccompProfile: {type: Localhost, localhostProfile: no-directories.json}}", "2\n"},
	} {
		if got := n.printed("seccomp-"+name, script, "    securityContext: "+test.profile+"\n", ""); got != test.want {
			t.Errorf("profile %s: got %q, want %q", name, got, test.want)
		}
	}
	n.busyboxPod("seccomp-missing", "sleep 1000", "    securityContext: {seccompProfile: {type: Localhost, localhostProfile: none.json}}\n", "")
	n.eventually("the pod status names the missing profile", func() error {
		return containsAll(n.kubectl("get", "pod", "seccomp-missing", "-o", "jsonpath={.status.containerStatuses[0].state.waiting}"), "CreateContainerError", "none.json")
	})
	n.kubectl("delete", "pod", "seccomp-missing", "--wait=false")
}

// testProcMount checks that paths in /proc are masked, unless a pod with a user namespace requests
// otherwise.
func testProcMount(t *testing.T, n *node) {
	const script = `cat /proc/mounts | while read a b c d; do case $b in /proc/*) echo $b;; esac; done`
	masked := n.printed("proc-masked", script, "", "")
	if err := containsAll(masked, "/proc/sys\n", "/proc/irq\n", "/proc/interrupts\n"); err != nil {
		t.Error(err)
	}
	if got := n.printed("proc-unmasked", script, "    securityContext: {procMount: Unmasked}\n", "  hostUsers: false\n"); got != "" {
		t.Errorf("mounts below /proc:\n%s", got)
	}
}

// testSysctls sets a safe sysctl, an unsafe one that the node allows, and one that belongs to the
// pod's user namespace.
func testSysctls(t *testing.T, n *node) {
	got := n.printed("sysctls", "cat /proc/sys/kernel/shm_rmid_forced /proc/sys/net/core/somaxconn", "",
		"  securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: \"1\"}, {name: net/core/somaxconn, value: \"1234\"}]}\n")
	if got != "1\n1234\n" {
		t.Errorf("got %q", got)
	}
	n.busyboxPod("sysctl-refused", "sleep 1000", "", "  securityContext: {sysctls: [{name: user.max_net_namespaces, value: \"1\"}]}\n")
	n.eventually("a user namespace sysctl is rejected with host users", func() error {
		return containsAll(n.kubectl("get", "pod", "sysctl-refused", "-o", "jsonpath={.status.reason} {.status.message}"),
			"SysctlForbidden", `"user.max_net_namespaces" not allowed with host User enabled`)
	})
	n.kubectl("delete", "pod", "sysctl-refused", "--wait=false")
}

// testGroups checks the supplemental groups of a user that the image adds to a group.
func testGroups(t *testing.T, n *node) {
	program, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Fatal(err)
	}
	const image = "holdfast.local/groups:test"
	n.importImage(ociimage.Image{Refs: []string{image}, Env: []string{"PATH=/bin"}, Files: map[string]ociimage.File{
		"/bin/id":     {Mode: 0o755, Content: program},
		"/etc/passwd": {Mode: 0o644, Content: []byte("alice:x:1000:1000::/:/bin/sh\n")},
		"/etc/group":  {Mode: 0o644, Content: []byte("alice:x:1000:\nimages:x:50000:alice\n")},
	}})
	for policy, want := range map[string]string{"Merge": "1000 50000 60000", "Strict": "1000 60000"} {
		name := "groups-" + strings.ToLower(policy)
		n.kubectlIn(fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsGroup: 1000, supplementalGroups: [60000], supplementalGroupsPolicy: %s}
  containers: [{name: main, image: %q, imagePullPolicy: Never, command: [id, -G]}]
`, name, policy, image), "apply", "-f", "-")
		n.eventually(name+" ends", func() error {
			out, err := n.tryKubectl("", "logs", name)
			if err != nil || out == "" {
				return fmt.Errorf("%q, %w", out, err)
			}
			groups := strings.Fields(out)
			slices.Sort(groups)
			if got := strings.Join(groups, " "); got != want {
				t.Fatalf("%s: groups %s, want %s", policy, got, want)
			}
			return nil
		})
		n.eventually("the status reports the groups of "+name, func() error {
			reported := n.kubectl("get", "pod", name, "-o", "jsonpath={.status.containerStatuses[0].user.linux}")
			if strings.Contains(reported, "50000") != (policy == "Merge") || !strings.Contains(reported, "60000") {
				return errors.New(reported)
			}
			return nil
		})
		n.kubectl("delete", "pod", name, "--wait=false")
	}
}

// testPrivileges checks a container's privileges and the host namespaces that it shares.
func testPrivileges(t *testing.T, n *node) {
	const script = `cat /proc/self/status | while read a b; do case $a in CapEff:|NoNewPrivs:) echo $a $b;; esac; done`
	own, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(own), "CapEff:\t")
	all, _, _ := strings.Cut(after, "\n")
	for name, test := range map[string]struct{ context, want string }{
		"default":    {"{}", "CapEff: 00000000a80425fb\nNoNewPrivs: 0\n"},
		"one":        {"{capabilities: {drop: [ALL], add: [NET_ADMIN]}, allowPrivilegeEscalation: false}", "CapEff: 0000000000001000\nNoNewPrivs: 1\n"},
		"privileged": {"{privileged: true}", "CapEff: " + all + "\nNoNewPrivs: 0\n"},
	} {
		if got := n.printed("can-"+name, script, "    securityContext: "+test.context+"\n", ""); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
	for _, shared := range []bool{true, false} {
		got := n.printed(fmt.Sprintf("sees-%v", shared), "ls -l /proc/self/ns", "", fmt.Sprintf("  hostPID: %[1]v\n  hostIPC: %[1]v\n  hostNetwork: %[1]v\n", shared))
		for _, namespace := range []string{"pid", "ipc", "net"} {
			host, err := os.Readlink("/proc/thread-self/ns/" + namespace) // the main thread may be in another test's network namespace
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(got, host) != shared {
				t.Errorf("%s: host namespace requested: %v; the host has %s, the container has\n%s", namespace, shared, host, got)
			}
		}
	}
}
