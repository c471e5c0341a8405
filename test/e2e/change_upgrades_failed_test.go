//go:build full

package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// The installed programs of a guardedHost. The binary is a link or a script.
const (
	installedBinary = "/var/lib/bin/holdfast"
	installedGuard  = installedBinary + "-guard"
)

const webhookSettings = `notifications: {urls: ["generic+http://127.0.0.1:8099/hook?template=json"]}` + "\n"

// A guardedHost has programs that a test can replace as an installer does, and a webhook.
type guardedHost struct {
	bootedHost
	inbox *inbox
}

// An inbox is a webhook that records the bodies of requests.
type inbox struct {
	mu     sync.Mutex
	bodies strings.Builder
}

func (i *inbox) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	i.mu.Lock()
	defer i.mu.Unlock()
	fmt.Fprintln(&i.bodies, string(body))
}

func (i *inbox) String() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.bodies.String()
}

// bootGuardedHost boots a host on which a binary runs the pod web under the unit.
func bootGuardedHost(t *testing.T, binary string) guardedHost {
	t.Helper()
	return bootGuardedHostAs(t, binary, "")
}

// bootGuardedHostAs is like bootGuardedHost, with the content of instance.json unless that is empty.
func bootGuardedHostAs(t *testing.T, binary, identity string) guardedHost {
	t.Helper()
	h := guardedHost{inbox: new(inbox)}
	h.bootedHost = bootHost(t, "--config "+settingsFile, func(h *systemdhost.Host) error {
		unit := read(t, filepath.Join(h.Dir, "etc/units/holdfast.service"))
		unit = strings.NewReplacer(guardScript, installedGuard, holdfastBin, installedBinary).Replace(unit)
		return h.Write("/etc/units/holdfast.service", unit)
	})
	h.configure(webhookSettings)
	if identity != "" {
		h.writeFile(filepath.Join(instance.DefaultRoot, instance.IdentityFile), identity)
	}
	h.must("mkdir /var/lib/bin /var/lib/libexec; cp " + guardScript + " " + installedGuard)
	h.must("mkdir /var/lib/libexec/holdfast; cp " + filepath.Dir(ctrBin) + "/holdfast-notify /var/lib/libexec/holdfast")
	h.must("ln -s " + binary + " " + installedBinary + "; systemctl enable --now holdfast")
	h.container()
	h.serveWebhook()
	return h
}

// serveWebhook serves the inbox until the next reboot.
func (h guardedHost) serveWebhook() {
	h.t.Helper()
	var listener net.Listener
	netns(h.NetNSPath()).do(h.t, func() (err error) {
		listener, err = new(net.ListenConfig).Listen(h.t.Context(), "tcp4", "127.0.0.1:8099")
		return err
	})
	server := &http.Server{Handler: h.inbox}
	go func() { _ = server.Serve(listener) }()
	h.t.Cleanup(func() { _ = server.Close() })
}

func (h guardedHost) wantMessage(text string) {
	h.t.Helper()
	if err := await(func() error { return containsAll(h.inbox.String(), text) }); err != nil {
		h.t.Error(err)
	}
}

// upgradeTo does what a package does, with a shell script as the new binary. It returns the guard's
// error.
func (h guardedHost) upgradeTo(script string) error {
	h.t.Helper()
	h.must(installedGuard + " retain; rm " + installedBinary)
	h.writeFile(installedBinary, "#!/bin/sh\n"+script)
	h.must("chmod +x " + installedBinary)
	_, err := h.sh(installedGuard + " try; systemctl restart holdfast || true; " + installedGuard + " await 300")
	return err
}

// wantAgent waits until the unit is ready, and checks its binary.
func (h guardedHost) wantAgent(binary string) {
	h.t.Helper()
	h.eventually("systemctl is-active holdfast")
	h.must("test /proc/$(systemctl show --value -p MainPID holdfast)/exe -ef " + binary)
}

// passesCheck begins the script of a binary whose defect only a start reveals.
const passesCheck = `[ "$1" != try-upgrade ] || exit 0` + "\n"

func TestFailedUpgrade(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		script, startTimeout, cause string
	}{
		"does not run": {script: "kill -ILL $$", cause: "failed their check"},
		"cannot start": {script: passesCheck + "exit 1", cause: "exit-code"},
		"cannot open the store": {
			script: passesCheck + "systemd-notify --ready ERRNO=117; exec sleep infinity",
			cause:  "cannot open the store",
		},
		"is never ready": {script: passesCheck + "exec sleep infinity", startTimeout: "45s", cause: "timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := bootGuardedHost(t, holdfastBin)
			container := h.container()
			if test.startTimeout != "" {
				h.must("mkdir /etc/units/holdfast.service.d")
				h.writeFile("/etc/units/holdfast.service.d/timeout.conf", "[Service]\nTimeoutStartSec="+test.startTimeout)
				h.must("systemctl daemon-reload")
			}

			if err := h.upgradeTo(test.script); err == nil || !strings.Contains(err.Error(), "previous version") {
				t.Errorf("the upgrade: got %v, want it to be undone", err)
			}
			h.wantAgent(holdfastBin)
			h.wantProblem(health.UpgradeFailed, test.cause)
			h.wantNoProblem(health.SettingsFallback)
			h.wantMessage("UpgradeFailed")
			if got := h.container(); got != container {
				t.Errorf("the container is process %s, want %s", got, container)
			}

			h.reboot()
			h.container()
			h.wantProblem(health.UpgradeFailed, test.cause)
			h.repair(health.UpgradeFailed, "holdfast-guard", installedGuard)
		})
	}
}

// TestUpgradeFailsAtNextBoot also shows that the last release runs on what this version has written.
func TestUpgradeFailsAtNextBoot(t *testing.T) {
	t.Parallel()
	forEachNodeAge(t, testUpgradeFailsAtNextBoot)
}

func testUpgradeFailsAtNextBoot(t *testing.T, identity string) {
	released := releasedBinary(t)
	h := bootGuardedHostAs(t, released, identity)
	container := h.container()
	h.must("holdfast kubectl create serviceaccount robot")
	releasedToken := h.must("holdfast kubectl create token robot --duration=24h")
	h.must("touch /run/first-boot")
	if err := h.upgradeTo(`test -e /run/first-boot && exec ` + holdfastBin + ` "$@"`); err != nil {
		t.Fatal(err)
	}
	h.wantAgent(holdfastBin)

	h.writeFile("/var/lib/holdfast/manifests/notes.yaml", claimAndPod("notes", "4Mi", ""))
	h.writeFile("/var/lib/holdfast/manifests/app.yaml", demoWorkload("Deployment", "app", "", demoImage, "serve", "", ""))
	h.eventually("holdfast kubectl exec notes-edge-1 -- /demo write /data/note retained")
	h.eventually("holdfast kubectl exec deployment/app -- /demo echo")
	h.must("holdfast kubectl create secret generic precious")
	upgradedToken := h.must("holdfast kubectl create token robot --duration=24h")
	h.configure(webhookSettings + "kubelet: {maxPods: 50}")
	h.must("holdfast restart")
	if got := h.container(); got != container {
		t.Errorf("the container is process %s, want %s", got, container)
	}
	h.configure(webhookSettings + "newField: true") // like any field that the last release does not know

	h.reboot()
	h.serveWebhook()
	h.wantAgent(released)
	h.wantMessage("UpgradeFailed")
	h.eventually("holdfast kubectl exec notes-edge-1 -- /demo cat /data/note | grep retained")
	h.eventually("holdfast kubectl exec deployment/app -- /demo echo")
	h.must("holdfast kubectl get secret precious")
	for _, token := range []string{releasedToken, upgradedToken} {
		h.must(whoAmI(instance.DefaultRoot, token) + " | grep " + robotUser)
	}
	h.wantProblem(health.UpgradeFailed, "did not reach a ready node")
	h.wantProblem(health.SettingsFallback, "newField")

	// The operator's next edit applies again.
	h.configure("apiPort: 6444")
	h.must(released + " restart; grep :6444 /var/lib/holdfast/admin.kubeconfig")
}

func TestUpgradeProvesItselfAtNextBoot(t *testing.T) {
	t.Parallel()
	h := bootGuardedHost(t, holdfastBin)
	if err := h.upgradeTo(`exec ` + holdfastBin + ` "$@"`); err != nil {
		t.Fatal(err)
	}
	h.must("test -e /var/lib/holdfast-upgrade/holdfast")
	h.reboot()
	h.wantAgent(holdfastBin)
	h.must("test ! -e /var/lib/holdfast-upgrade")
	if got := h.inbox.String(); got != "" {
		t.Errorf("got messages: %s", got)
	}
}

func TestNoAgentCanStart(t *testing.T) {
	t.Parallel()
	h := bootGuardedHost(t, holdfastBin)
	h.must("mv " + installedBinary + " /var/lib/away")
	h.reboot()
	h.serveWebhook()
	h.wantMessage("ERROR Node edge-1: AgentFailed")
	h.must("mv /var/lib/away " + installedBinary)
	h.wantMessage("RESOLVED Node edge-1: AgentFailed")
	h.container()
}
