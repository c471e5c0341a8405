package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/saver/savertest"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// recordedSteps prints what the server and the Job of bootSavers have recorded.
const recordedSteps = "echo $(cat /var/lib/data/server) / $(cat /var/lib/data/import)"

// uplinkUnit stands for the host's network. It notes the steps that precede its stop.
const uplinkUnit = `[Unit]
Wants=network.target
Before=network.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=/bin/sh -c '` + recordedSteps + ` >/var/log/steps'
`

// bootSavers boots a host that can shut down, with the manifests of a server and a Job that save when they are stopped.
func bootSavers(t *testing.T) bootedHost {
	t.Helper()
	testenv.Need(t, "runtime")
	program, err := os.ReadFile(savertest.Build(t))
	if err != nil {
		t.Fatal(err)
	}
	return bootHost(t, "", func(h *systemdhost.Host) error {
		return errors.Join(
			h.Write("/etc/units/shutdown.target", "[Unit]\nDefaultDependencies=no\n"),
			h.Write("/etc/units/network.target", "[Unit]\n"),
			h.Write("/etc/units/uplink.service", uplinkUnit),
			h.Write("/var/lib/holdfast/manifests/server.yaml", savertest.Deployment("server", "/var/lib/data/saver", "/var/lib/data")),
			h.Write("/var/lib/holdfast/manifests/import.yaml", savertest.Job("import", "/var/lib/data/saver", "/var/lib/data")),
			os.Mkdir(filepath.Join(h.Dir, "var/lib/data"), 0o755),
			os.WriteFile(filepath.Join(h.Dir, "var/lib/data/saver"), program, 0o755),
		)
	})
}

func (h bootedHost) awaitSteps(want string) {
	h.t.Helper()
	h.eventually(`got=$(` + recordedSteps + `); echo "$got"; test "$got" = "` + want + `"`)
}

// shutDown stops all units, and returns the steps that the workloads had recorded when the network stopped.
func (h bootedHost) shutDown() string {
	h.t.Helper()
	return h.must("systemctl start uplink; systemctl start --job-mode=replace-irreversibly shutdown.target; cat /var/log/steps")
}

// TestShutdownStopsPods takes a node with default settings through a reboot.
func TestShutdownStopsPods(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "runtime", systemdhost.Systemd)
	h := bootSavers(t)
	h.must("systemctl enable --now holdfast")
	h.awaitSteps("started / started")
	const uids = "holdfast kubectl get pods -o jsonpath={..metadata.uid}"
	before := h.must(uids)

	h.must("systemctl stop holdfast 'holdfast-shutdown-*'; systemctl start holdfast")
	h.eventually("systemctl is-active 'holdfast-shutdown-*' | grep -x active")
	if got, want := h.must(recordedSteps), "started / started"; got != want {
		t.Errorf("after a stop of the units: got the steps %q, want %q", got, want)
	}

	if got, want := h.shutDown(), "started hook saved / started saved"; got != want {
		t.Errorf("before the network stopped: got the steps %q, want %q", got, want)
	}
	h.reboot()
	h.awaitSteps("started hook saved started / started saved started done")
	h.eventually("holdfast kubectl get job import | grep Complete")
	h.eventually("holdfast kubectl logs --previous deployment/server | grep saved")
	h.eventually("holdfast status")
	if got := h.must(uids); got != before {
		t.Errorf("the pods' UIDs changed from %s to %s", before, got)
	}
}
