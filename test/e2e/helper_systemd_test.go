package e2e

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

var guardScript = mustAbs("../../internal/standalone/upgrade/holdfast-guard")

// A bootedHost is a host with systemd, the shipped unit, and the manifest of the pod web.
type bootedHost struct {
	*systemdhost.Host
	t *testing.T
}

// newBlankHost returns a blank host that is powered off.
func newBlankHost(t *testing.T) bootedHost {
	t.Helper()
	testenv.Need(t, "root", systemdhost.Systemd)
	h := bootedHost{&systemdhost.Host{Dir: t.TempDir()}, t}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(h.Logs())
		}
		if err := h.CutPower(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return h
}

// bootHost boots a host, after setUp has configured it. The unit is neither enabled nor started.
func bootHost(t *testing.T, args string, setUp func(*systemdhost.Host) error) bootedHost {
	t.Helper()
	h := newBlankHost(t)
	// The limits need CAP_SYS_RESOURCE.
	unit := regexp.MustCompile(`(?m)^(Limit|OOMScoreAdjust).*\n`).ReplaceAllString(read(t, "../../deploy/systemd/holdfast.service"), "")
	binaries := strings.NewReplacer("/usr/bin/holdfast-guard", guardScript, "/usr/bin/holdfast", holdfastBin)
	if err := errors.Join(
		h.Write("/etc/units/holdfast.service", binaries.Replace(unit)),
		h.Write("/etc/default/holdfast", `HOLDFAST_ARGS="--node-name edge-1 `+args+`"`),
		h.Write("/var/lib/holdfast/manifests/web.yaml", demoPod("web", "sleep, forever", "")),
		setUp(h.Host),
		h.Boot(t.Context()),
	); err != nil {
		t.Fatal(err)
	}
	return h
}

// sh runs a shell command, in which "holdfast" is the binary under test.
func (h bootedHost) sh(command string) (string, error) {
	return h.Run(h.t.Context(), "sh", "-ec", "PATH="+filepath.Dir(holdfastBin)+":$PATH KUBECACHEDIR=/run/kube; export KUBECACHEDIR; "+command)
}

func (h bootedHost) must(command string) string {
	h.t.Helper()
	out, err := h.sh(command)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

// eventually repeats a command until it succeeds.
func (h bootedHost) eventually(command string) {
	h.t.Helper()
	if err := await(func() error {
		_, err := h.sh(command)
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
}

// reboot cuts the power, and boots the host.
func (h bootedHost) reboot() {
	h.t.Helper()
	if err := h.CutPower(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	if err := h.Boot(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
}

// container waits for the process of the pod web, and returns its PID.
func (h bootedHost) container() (pid string) {
	h.t.Helper()
	if err := await(func() (err error) {
		pid, err = h.sh(findContainer)
		return err
	}); err != nil {
		h.t.Fatal(err)
	}
	return pid
}

const findContainer = "pgrep -fx '/demo sleep forever'"

// isDown checks that the pod is stopped and that systemd has no restart pending.
func (h bootedHost) isDown() {
	h.t.Helper()
	if state := h.must("systemctl show --value -p SubState holdfast"); state != "dead" && state != "failed" {
		h.t.Errorf("the unit is %s", state)
	}
	if pid, err := h.sh(findContainer); err == nil {
		h.t.Errorf("the container still runs as process %s", pid)
	}
}
