//go:build full

package packages

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestOneFile installs the single-file release on a host that has nothing of Holdfast, with a manifest
// repository. It attempts an upgrade that fails its check, upgrades it, reboots, and runs the example.
func TestOneFile(t *testing.T) {
	testenv.Need(t, "root", "curl", systemdhost.Systemd)
	older, newer := release.Package(t, "1.0.0", "bin"), release.Package(t, "1.0.1", "bin")
	h := &systemdhost.Host{Dir: t.TempDir()}
	run := func(script string) string {
		t.Helper()
		out, err := h.Run(t.Context(), "sh", "-ec", script)
		if err != nil {
			t.Fatalf("%v\n%s", err, h.Logs())
		}
		return out
	}
	// The host's units are in /etc/units, and it may lack the capability to raise limits.
	err := errors.Join(
		os.MkdirAll(h.Dir+"/var/lib/local", 0o755),
		h.Write("/etc/units/holdfast.service.d/limits.conf", "[Service]\nLimitNOFILE=1024\nLimitNPROC=1024\nLimitCORE=0\nOOMScoreAdjust=0\n"),
		os.Symlink("/usr/local/lib/systemd/system/holdfast.service", h.Dir+"/etc/units/holdfast.service"),
	)
	if err != nil {
		t.Fatal(err)
	}
	boot := func() {
		if err := h.Boot(t.Context()); err != nil {
			t.Fatal(err)
		}
		run("mount --bind /var/lib/local /usr/local")
	}
	t.Cleanup(func() {
		if err := h.CutPower(t.Context()); err != nil {
			t.Error(err)
		}
	})
	running := func() (pid string) {
		testkit.Eventually(t, "the pod runs", func() (err error) {
			pid, err = h.Run(t.Context(), "pgrep", "-f", "^/demo serve")
			return err
		})
		return pid
	}

	boot()
	git := gitserver.StartIn(t, h.NetNSPath())
	commit := git.Commit("web", map[string]string{
		"nodes/box/web.yaml": "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web, image: holdfast.local/demo:latest, args: [serve]}]}}\n",
	})
	for name, file := range map[string]string{"id": git.SSHKeyFile, "hosts": git.KnownHostsFile} {
		content, err := os.ReadFile(file)
		if err == nil {
			err = h.Write("/var/lib/"+name, string(content))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	install := "cd /var/lib; " + older + " install --node-name box --manifest-repository " + git.SSHURL +
		" --manifest-repository-paths 'nodes/{node}' --manifest-repository-known-hosts-file hosts --manifest-repository-ssh-key-file "
	if out, err := h.Run(t.Context(), "sh", "-c", install+"absent"); err == nil || !strings.Contains(out, "nothing was installed") {
		t.Errorf("an installation without its key: %v: %s", err, out)
	}
	if out := run(install + "id"); !strings.Contains(out, commit[:12]) {
		t.Errorf("install does not print the commit:\n%s", out)
	}
	before := running()
	agent := run(mainPID)
	if out, err := h.Run(t.Context(), withBrokenContainerd(t, newer), "install"); err == nil || !strings.Contains(out, "nothing was replaced") {
		t.Errorf("an upgrade with a broken runtime: %v: %s", err, out)
	}
	run("cmp " + older + " /usr/local/bin/holdfast; /var/lib/holdfast-runtime/*/containerd --version; test $(" + mainPID + ") = " + agent)
	run(newer + " install; /usr/local/bin/holdfast kubectl exec web-box -- /demo echo")
	if got := running(); got != before {
		t.Errorf("the upgrade restarted the container: process %s, then %s", before, got)
	}
	if got := run("tail -c 5 /proc/$(pgrep -x containerd)/exe"); got != "1.0.1" {
		t.Errorf("containerd is of version %q", got)
	}

	run("cmp " + older + " /var/lib/holdfast-upgrade/holdfast; test -x /var/lib/holdfast-upgrade/runtime/containerd")

	if err := h.CutPower(t.Context()); err != nil {
		t.Fatal(err)
	}
	boot()
	run("rm -r /var/lib/holdfast-runtime; systemctl daemon-reload; systemctl start holdfast")
	running()

	run("cd /; cp /usr/local/share/holdfast/examples/hello.yaml /var/lib/holdfast/manifests")
	testkit.Eventually(t, "the example responds", func() error {
		_, err := h.Run(t.Context(), "curl", "--fail", "--max-time", "10", "--noproxy", "*", "localhost:8000")
		return err
	})
}
