//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

const (
	settingsFile   = "/etc/holdfast.yaml"
	settingsHeader = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\n"
)

// bootConfiguredHost boots a host whose unit is enabled, and runs the pod web with these settings.
func bootConfiguredHost(t *testing.T, settings string) bootedHost {
	t.Helper()
	h := bootHost(t, "--config "+settingsFile, func(h *systemdhost.Host) error { return h.Write(settingsFile, settingsHeader+settings) })
	h.must("systemctl enable --now holdfast")
	h.container()
	return h
}

// writeFile writes a file of the running host.
func (h bootedHost) writeFile(name, content string) {
	h.t.Helper()
	h.must("cat >" + name + " <<'END'\n" + content + "\nEND")
}

func (h bootedHost) configure(settings string) {
	h.t.Helper()
	h.writeFile(settingsFile, settingsHeader+settings)
}

// problems waits for a ready node, and returns the text of its errors and warnings by code.
func (h bootedHost) problems() map[health.Code]string {
	h.t.Helper()
	h.eventually("systemctl is-active holdfast")
	var report control.Report
	if err := json.Unmarshal([]byte(h.must("holdfast status -o json 2>/dev/null || true")), &report); err != nil {
		h.t.Fatal(err)
	}
	texts := map[health.Code]string{}
	for _, p := range append(report.Problems, report.Warnings...) {
		texts[p.Code] += p.File + ": " + p.Message + "\nremedy: " + string(p.Hint) + "\n"
	}
	return texts
}

func (h bootedHost) wantProblem(code health.Code, texts ...string) {
	h.t.Helper()
	problems := h.problems()
	if err := containsAll(problems[code], texts...); err != nil {
		h.t.Errorf("%s: %v\nall problems: %v", code, err, problems)
	}
}

func (h bootedHost) wantNoProblem(codes ...health.Code) {
	h.t.Helper()
	problems := h.problems()
	for _, code := range codes {
		if text, ok := problems[code]; ok {
			h.t.Errorf("%s: %s", code, text)
		}
	}
}

// repair runs the remedyScript of a problem, which must end the problem.
func (h bootedHost) repair(code health.Code, fill ...string) {
	h.t.Helper()
	_, hint, _ := strings.Cut(h.problems()[code], "\nremedy: ")
	h.must(remedyScript(h.t, health.Problem{Code: code, Hint: shellword.Remedy(hint)}, fill...))
	h.wantNoProblem(code)
}

// TestInvalidSettings starts the unit with each kind of invalid settings.
func TestInvalidSettings(t *testing.T) {
	t.Parallel()
	h := bootConfiguredHost(t, "")
	h.wantNoProblem(health.SettingsInvalid, health.SettingsFallback)

	h.configure("notifcations: {}")
	h.wantProblem(health.SettingsInvalid, settingsFile, "notifcations")
	h.must("systemctl stop holdfast")
	for _, up := range []string{"holdfast up", "holdfast up --detach", "holdfast up --config " + settingsFile, "INVOCATION_ID=1 holdfast up"} {
		out, err := h.sh(up)
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || containsAll(out, "notifcations") != nil {
			t.Errorf("%s: got %v, want the exit code 1 and the field", up, err)
		}
	}
	h.reboot()
	container := h.container()
	h.wantProblem(health.SettingsFallback, settingsFile, "notifcations")

	h.must("rm " + settingsFile + "; systemctl restart holdfast")
	h.wantProblem(health.SettingsFallback, settingsFile, "no such file")

	// The last good settings may themselves name a file that is gone.
	h.writeFile("/etc/audit.yaml", "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]")
	h.configure("security: {audit: {policyFile: /etc/audit.yaml}}\nimages: {registriesFile: /etc/registries.yaml}")
	h.must("holdfast restart")
	h.wantNoProblem(health.SettingsInvalid, health.SettingsFallback)
	h.wantProblem(health.PullFileInvalid, "/etc/registries.yaml")
	h.must("rm /etc/audit.yaml")
	h.wantProblem(health.SettingsInvalid, "/etc/audit.yaml")
	h.must("systemctl restart holdfast")
	h.wantProblem(health.SettingsFallback, "/etc/audit.yaml", "built-in policy")

	h.configure("")
	h.must("holdfast restart; echo HOLDFAST_ARGS=--confg >/etc/default/holdfast")
	h.wantProblem(health.SettingsInvalid, "/etc/default/holdfast", "--confg")
	h.must("systemctl restart holdfast")
	h.wantProblem(health.SettingsFallback, "--confg")

	if got := h.container(); got != container {
		t.Errorf("the container is process %s, want %s", got, container)
	}
}

// TestSettingsThatFailToStart has valid settings that only a start reveals as wrong.
func TestSettingsThatFailToStart(t *testing.T) {
	t.Parallel()
	h := bootConfiguredHost(t, "")
	container := h.container()

	h.configure("kubelet: {healthzPort: 6443}") // the API's port
	out, err := h.sh("holdfast restart")
	if err == nil || containsAll(out, "last good settings", "address already in use") != nil {
		t.Errorf("holdfast restart: %v: %s", err, out)
	}
	if got := h.container(); got != container {
		t.Errorf("the container is process %s, want %s", got, container)
	}

	h.reboot()
	h.container()
	h.wantProblem(health.SettingsFallback, "address already in use")

	h.configure("apiPort: 6444")
	h.repair(health.SettingsFallback)
	h.must("test ! -e /var/lib/holdfast/state/last-good.json")
}

// TestFallbackIsCautious checks that a node with its last good settings prunes, erases and exposes
// nothing that the operator's new settings might have protected.
func TestFallbackIsCautious(t *testing.T) {
	t.Parallel()
	const (
		manifests = "/var/lib/holdfast/manifests/"
		volumes   = "/var/lib/holdfast/volumes/"
		listens   = "ss -Hltn src 127.0.0.5:6443 | grep ."
	)
	h := bootConfiguredHost(t, "bindAddress: [127.0.0.5]")
	h.writeFile(manifests+"old.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: old}}")
	h.writeFile("/run/notes.yaml", claimAndPod("notes", "4Mi", ""))
	h.must("holdfast kubectl apply -f /run/notes.yaml")
	h.eventually("holdfast kubectl get configmap old; holdfast kubectl exec notes -- /demo write /data/note retained")

	h.configure("bindAddress: [127.0.0.5]\ndns: {")
	h.must("systemctl restart holdfast")
	h.eventually(listens)

	h.configure("dns: {")
	h.must("rm " + manifests + "old.yaml " + manifests + "web.yaml")
	h.reboot()
	h.container()
	h.wantProblem(health.SettingsFallback, "does not listen on 127.0.0.5")
	if out, err := h.sh(listens); err == nil {
		t.Errorf("the API still listens on %s", out)
	}

	// A new claim shows that the applier and the provisioner have seen the removals.
	h.must("holdfast kubectl delete pod/notes pvc/notes")
	h.eventually("holdfast kubectl get pv | grep Released")
	h.writeFile(manifests+"new.yaml", claimAndPod("new", "4Mi", ""))
	h.eventually("holdfast kubectl exec new-edge-1 -- /demo echo")
	h.must("holdfast kubectl get configmap old; grep retained " + volumes + "pvc-*/data/note; " + findContainer)

	h.configure("")
	h.must("holdfast restart")
	h.eventually("! " + findContainer)
	h.eventually(`test -z "$(holdfast kubectl get configmap old --ignore-not-found 2>&1)"`)
	h.eventually("grep retained " + volumes + ".deleted/*/data/note")
}
