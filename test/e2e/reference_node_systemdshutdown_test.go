//go:build full

package e2e

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// TestShutdownOfAnyAgent checks that the pods stop whatever has become of their agent.
func TestShutdownOfAnyAgent(t *testing.T) {
	t.Parallel()
	const (
		underUnit = "systemctl start holdfast"
		// A shutdown stops a login session at once, with containerd and the shims in it.
		inSession = "systemd-run --scope --unit session-1 holdfast up --detach"
	)
	for _, c := range []struct{ name, start, then, end string }{
		{"stopped", underUnit, "systemctl stop holdfast", "stopped by a signal"},
		{"hung", underUnit, "kill -STOP $(cat /var/lib/holdfast/up.lock)", "after the host's restart"},
		{"started by hand", inSession, "true", "after the host's restart"},
		{"restarted from another session", inSession, "systemd-run --scope --unit session-2 holdfast restart", "after the host's restart"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := bootSavers(t)
			h.must(c.start)
			h.awaitSteps("started / started")
			h.must(c.then)
			if got, want := h.shutDown(), "started hook saved / started saved"; got != want {
				t.Errorf("before the network stopped: got the steps %q, want %q", got, want)
			}
			h.reboot() // The boot ID stays, as in a soft reboot.
			if out, _ := h.sh("holdfast status"); !strings.Contains(out, c.end) {
				t.Errorf("the status does not say %q:\n%s", c.end, out)
			}
			h.must(underUnit)
			h.awaitSteps("started hook saved started / started saved started done")
			h.eventually("holdfast kubectl logs --previous deployment/server | grep saved")
		})
	}
}

// A pod whose hook outlasts the timeout neither holds up the shutdown nor takes the time of a later pod.
func TestShutdownTimeout(t *testing.T) {
	t.Parallel()
	h := bootSavers(t)
	slow := demoPod("web", "sleep, forever", "    lifecycle: {preStop: {sleep: {seconds: 3600}}}\n")
	h.must("cat >/var/lib/holdfast/manifests/web.yaml <<END\n" + strings.Replace(slow, "GracePeriodSeconds: 2", "GracePeriodSeconds: 3600", 1) + "\nEND")
	h.must(`sed -i 's/^      volumes:/      priorityClassName: system-node-critical\n&/' /var/lib/holdfast/manifests/server.yaml`)
	h.must("systemctl start holdfast")
	h.container()
	h.awaitSteps("started / started")
	h.must(`mkdir -p /etc/holdfast; echo '{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, shutdownTimeout: 60s}' >/etc/holdfast/config.yaml`)
	h.must("holdfast restart")
	h.eventually("systemctl show --value -p TimeoutStopUSec 'holdfast-shutdown-*' | grep -x 1min")

	if got, want := h.shutDown(), "started hook saved / started saved"; got != want {
		t.Errorf("before the network stopped: got the steps %q, want %q", got, want)
	}
	h.isDown()
}

// No container outlives the timeout, even if the stop does not get as far as signalling it.
func TestShutdownKillsAtTimeout(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"terminate", "abort"} { // Fedora sets the second for all services.
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			h := bootSavers(t)
			h.overrideShutdownUnit("TimeoutStopFailureMode=" + mode + "\nTimeoutStopSec=5\nTimeoutAbortSec=60")
			h.must("systemctl start holdfast")
			h.container()
			h.eventually("systemctl is-active 'holdfast-shutdown-*' | grep -x active")
			h.must("systemctl stop holdfast; pkill -STOP containerd") // also the shims
			h.shutDown()
			h.isDown()
		})
	}
}

func (h bootedHost) overrideShutdownUnit(settings string) {
	h.t.Helper()
	h.must("mkdir -p /etc/units/holdfast-shutdown-.service.d; cd /etc/units/holdfast-shutdown-.service.d; echo '[Service]\n" + settings + "' >test.conf")
	h.must("systemctl daemon-reload")
}

// The setting stands for SELinux, which does not let systemd execute a binary in a home directory.
func TestShutdownCommandIsChecked(t *testing.T) {
	t.Parallel()
	h := bootSavers(t)
	h.overrideShutdownUnit("InaccessiblePaths=" + holdfastBin)
	h.must("systemctl start holdfast")
	h.eventually("holdfast status | grep 'would not stop the pods gracefully: systemd cannot run the command'")

	h.overrideShutdownUnit("")
	h.eventually("holdfast status -o json >/run/status && ! grep GracefulShutdownUnavailable /run/status")
}

// A frozen process handles no signal, so the shutdown must thaw the pod of a backup that is in progress.
func TestShutdownDuringBackup(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]string{"running agent": "true", "hung agent": "kill -STOP $(cat /var/lib/holdfast/up.lock)"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := bootSavers(t)
			claim, _, _ := strings.Cut(claimAndPod("app", "12Mi", ""), "---")
			h.must(`cd /var/lib/holdfast/manifests
sed -i 's/^      volumes:/&\n        - {name: v, persistentVolumeClaim: {claimName: app}}/; s|volumeMounts: \[|&{name: v, mountPath: /v}, |' server.yaml
cat >>server.yaml <<END
---
` + claim + "END")
			h.must("systemctl start holdfast")
			h.awaitSteps("started / started")

			// The export stalls, because its output exceeds the pipe.
			h.must(`head -c 4M /dev/urandom >/proc/$(pgrep -f '^/saver serve')/root/v/file
systemd-run --unit export sh -c '` + holdfastBin + ` volume export app | sleep 1000'`)
			h.eventually("holdfast status | grep 'these pods are frozen until then: server'")
			h.must(then)
			if got, want := h.shutDown(), "started hook saved / started saved"; got != want {
				t.Errorf("before the network stopped: got the steps %q, want %q", got, want)
			}
		})
	}
}

// A user mounts a filesystem while the node runs. A FUSE daemon would stay in the session, as this process does.
func TestShutdownKeepsLaterMounts(t *testing.T) {
	t.Parallel()
	h := bootSavers(t)
	h.must("systemctl start holdfast")
	h.awaitSteps("started / started")
	h.must(`mkdir /var/lib/pool
echo 'trap "` + strings.ReplaceAll(recordedSteps, "$", `\$`) + ` >/var/log/session; exit" TERM; mount -t ramfs pool /var/lib/pool; sleep 1000 & wait' >/run/session
systemd-run --scope --unit session-7 sh /run/session >/dev/null 2>&1 &`)
	h.eventually("systemctl show -p After 'holdfast-shutdown-*' | grep -w var-lib-pool.mount")

	h.shutDown()
	h.eventually("test -s /var/log/session")
	if got, want := h.must("cat /var/log/session"), "started hook saved / started saved"; got != want {
		t.Errorf("before the session ended: got the steps %q, want %q", got, want)
	}
}

func TestDownRemovesShutdownUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(*systemdhost.Host) error { return nil })
	const units = "systemctl list-units --all --no-legend 'holdfast-shutdown-*'"
	for _, end := range []string{"holdfast down", "holdfast uninstall --yes"} {
		h.must("systemctl start holdfast")
		h.eventually(units + " | grep -w active")
		h.must(end)
		h.eventually(`test -z "$(` + units + `)"`)
	}
}

// The node waits for the disk of its root directory, however late that is, and creates nothing in its place.
func TestLateRootDisk(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		return errors.Join(
			h.Write("/etc/units/disk.service", "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo >>/run/attempts; test -d /var/lib/disk'\n[Unit]\nStartLimitIntervalSec=0\n"),
			h.Write("/etc/units/var-lib-holdfast.mount", "[Unit]\nRequires=disk.service\nAfter=disk.service\n[Mount]\nWhat=/var/lib/disk\nWhere=/var/lib/holdfast\nOptions=bind\n"),
		)
	})
	h.must("systemctl start --no-block holdfast")
	h.eventually("test $(wc -l </run/attempts) -gt 1")
	h.must("test ! -e /var/lib/holdfast/instance.json; cp -r /var/lib/holdfast /var/lib/new; mv /var/lib/new /var/lib/disk")
	h.container()
	h.must("test -e /var/lib/disk/instance.json")
}
