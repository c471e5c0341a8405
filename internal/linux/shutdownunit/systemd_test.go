package shutdownunit

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// sh runs a script on the test's host, and returns its output.
func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// testUnit returns a service whose command writes the states of the services store-* to /run/ID.
func testUnit(id string) Unit {
	return Unit{
		Name:    "pods-" + id + ".service",
		Check:   []string{"/bin/sh", "-c", ":"},
		Command: []string{"/bin/sh", "-c", "systemctl list-units --all --plain --no-legend 'store-*' | while read -r name _ state _; do echo $name $state; done >/run/" + id},
		Timeout: time.Minute,
		OwnDir:  "/nonexistent",
	}
}

// mustSync syncs as often as Run would before it reports an error.
func mustSync(t *testing.T, u Unit) {
	t.Helper()
	if u.sync(t.Context()) != nil {
		testkit.Must(t, u.sync(t.Context()))
	}
}

const (
	storeUnit = `printf '[Service]\nExecStart=/bin/sleep 1000\n'`
	shutDown  = `printf '[Unit]\nDefaultDependencies=no\n' >/etc/units/shutdown.target; systemctl start --job-mode=replace-irreversibly shutdown.target`
)

func TestOutlastsEveryService(t *testing.T) {
	if !systemdhost.Inside(t) {
		return
	}
	sh(t, "for name in early late instance@; do "+storeUnit+" >/etc/units/store-$name.service; done; systemctl start store-early")
	u := testUnit("a")
	mustSync(t, u)
	const invocation = "systemctl show --value -p InvocationID pods-a"
	first := sh(t, invocation)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	synced := make(chan struct{})
	markSynced := sync.OnceFunc(func() { close(synced) })
	running.Go(func() { u.Run(ctx, func(error) { markSynced() }) })
	<-synced

	sh(t, "systemctl start store-late store-instance@1; systemd-run --unit store-transient sleep 1000")
	testkit.Until(t, "each later service has a link", func() bool {
		return strings.Count(sh(t, "systemctl show -p After 'pods-a-*'"), "store-") == 3
	})
	cancel()
	running.Wait()
	if got := sh(t, invocation); got != first {
		t.Error("the service was replaced, although its definition is the same")
	}

	// A second node must cause no cycle, and neither must a service that the owner has ordered after the first node's.
	sh(t, "{ "+storeUnit+`; printf '[Unit]\nAfter=pods-a.service\n'; } >/etc/units/client.service; systemctl start client`)
	mustSync(t, testUnit("b"))
	mustSync(t, u)
	sh(t, shutDown)
	const want = "store-early.service active\nstore-instance@1.service active\nstore-late.service active\nstore-transient.service active"
	for _, id := range []string{"a", "b"} {
		if got := sh(t, "cat /run/"+id); got != want {
			t.Errorf("the command of node %s saw:\n%s\nwant:\n%s", id, got, want)
		}
	}
	if log := sh(t, "cat /var/log/console.log"); strings.Contains(log, "ordering cycle") {
		t.Errorf("systemd found a cycle:\n%s", log)
	}
}

// A target is ordered after the services that it wants, so it must stop first too if one of them does.
func TestEnabledClientCausesNoCycle(t *testing.T) {
	const enable = "{ " + storeUnit + `; printf 'ExecStop=/bin/touch /run/client\n[Unit]\nAfter=pods-a.service\n'; } >/etc/units/client.service
		printf '[Unit]\nWants=client.service\nAfter=client.service\n' >/etc/units/multi-user.target
		systemctl daemon-reload; systemctl start multi-user.target`
	for name, scripts := range map[string][]string{"at boot": {enable}, "while the service runs": {":", enable}} {
		t.Run(name, func(t *testing.T) {
			if !systemdhost.Inside(t) {
				return
			}
			u := testUnit("a")
			u.Command = []string{"/bin/sh", "-c", "ls /run/client >/run/a"}
			for _, script := range scripts {
				sh(t, script)
				mustSync(t, u)
			}
			sh(t, shutDown)
			if log := sh(t, "cat /var/log/console.log"); strings.Contains(log, "ordering cycle") {
				t.Errorf("systemd found a cycle:\n%s", log)
			}
			if got := sh(t, "cat /run/a"); got != "/run/client" {
				t.Error("the command ran before the client had stopped")
			}
		})
	}
}

// An owner's script can reuse the name of a transient unit immediately, also while no caller is running.
func TestLeavesTransientNamesFree(t *testing.T) {
	if !systemdhost.Inside(t) {
		return
	}
	const run = "systemd-run --unit store-transient sleep 1000"
	sh(t, run)
	u := testUnit("a")
	mustSync(t, u)
	sh(t, "systemctl stop store-transient; "+run)

	mustSync(t, u)
	sh(t, "systemctl kill store-transient")
	testkit.Until(t, "the unit that has exited is unloaded", func() bool { return sh(t, "systemctl list-units --all --no-legend 'store-*'") == "" })
}

func TestReplacement(t *testing.T) {
	if !systemdhost.Inside(t) {
		return
	}
	const (
		active  = "systemctl list-units --plain --no-legend --state=active 'pods-a.*' 'pods-a-[ks]*' | cut -d' ' -f1"
		timeout = "systemctl show --value -p TimeoutStopUSec pods-a"
	)
	u := testUnit("a")
	u.Command = []string{"/bin/sh", "-c", active + " >>/run/others"}
	mustSync(t, u)
	sh(t, storeUnit+" >/etc/units/store-late.service; systemctl start store-late")
	mustSync(t, u)

	// A new definition that does not work leaves the old one in place.
	broken := u
	broken.Check, broken.Timeout = []string{"/etc/machine-id"}, time.Hour // The file is not executable.
	if err := broken.sync(t.Context()); !errors.Is(err, ErrCheckFailed) {
		t.Errorf("with a command that cannot run: got %v, want %v", err, ErrCheckFailed)
	}
	if got := sh(t, timeout); got != "1min" {
		t.Errorf("after a failed replacement: got the timeout %s, want 1min", got)
	}

	u.Timeout = 2 * time.Minute
	mustSync(t, u)
	if got := sh(t, timeout); got != "2min" {
		t.Errorf("after the replacement: got the timeout %s, want 2min", got)
	}
	// The old service stopped while the stand-in was active, and the stand-in while the new service was.
	if got, want := sh(t, "cat /run/others"), "pods-a-stand-in.service\npods-a.service"; got != want {
		t.Errorf("the commands saw these active units:\n%s\nwant:\n%s", got, want)
	}

	isGone := func() bool { return sh(t, "systemctl list-units --all --no-legend 'pods-*'") == "" }
	sh(t, "systemd-run --unit store-transient sleep 1000")
	mustSync(t, u)
	testkit.Must(t, Remove(t.Context(), u.Name))
	testkit.Until(t, "Remove leaves no unit", isGone)

	// 0.9.0 knows no links, and needs the service's name for its own unit.
	mustSync(t, u)
	sh(t, "systemctl stop --job-mode=ignore-dependencies pods-a")
	testkit.Until(t, "the links end with the service", isGone)
}
