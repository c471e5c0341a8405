//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestJournal ends containers in each way, and stops others on request.
func TestJournal(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.kubectl("create", "namespace", "shop")
	n.kubectlIn(demoWorkload("Deployment", "web", "", demoImage, "serve, --addr, ':8123'", "", ""), "apply", "-n", "shop", "-f", "-")
	n.kubectlIn(demoWorkload("Deployment", "calm", "", demoImage, "serve", "", ""), "apply", "-f", "-")
	for name, pod := range map[string][2]string{
		"done":     {`exit, "0"`, ""},
		"exits":    {"cat, /missing.conf", ""},
		"memory":   {"burn, memory, 200Mi", "    resources: {limits: {memory: 32Mi}}\n"},
		"liveness": {"serve", "    livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 1}\n"},
		"startup":  {"serve", "    startupProbe: {tcpSocket: {port: 1}, periodSeconds: 1}\n"},
		"hook":     {"serve", "    lifecycle: {postStart: {exec: {command: [/demo, exit, '1']}}}\n"},
		"command":  {"serve", "    command: [/missing]\n"},
		"evicted":  {"serve", "    resources: {limits: {ephemeral-storage: 1Mi}}\n"},
		"late":     {"serve", ""},
	} {
		n.kubectlIn(demoPod(name, pod[0], pod[1]+"  restartPolicy: Never\n"), "apply", "-f", "-")
	}
	n.running("late")
	n.kubectl("patch", "pod", "late", "-p", `{"spec": {"activeDeadlineSeconds": 1}}`)
	n.running("evicted")
	_, _ = n.tryKubectl("", "exec", "evicted", "--", "/demo", "burn", "disk", "/file", "4Mi") // The eviction may end it.

	want := []string{
		"command runtime 1", "evicted eviction 1", "exits itself 1", "hook postStartHook 1", "late deadline 1",
		"liveness livenessProbe 1", "memory kernel 1", "startup startupProbe 1",
	}
	check := func(more ...string) {
		t.Helper()
		n.eventually("the journal", func() error {
			var past []control.PastProblem
			if err := json.Unmarshal([]byte(n.holdfast("status", "--past", "-o", "json")), &past); err != nil {
				return err
			}
			var got []string
			for _, p := range past {
				if p.Exit != nil && strings.Contains(p.Exit.ImageID, "sha256:") {
					got = append(got, fmt.Sprint(p.Object.Name, " ", p.Exit.EndedBy, " ", p.Exit.Count))
				}
			}
			if slices.Sort(got); !slices.Equal(got, slices.Concat(want, more)) {
				return fmt.Errorf("got %q, want %q and %q", got, want, more)
			}
			return nil
		})
	}
	check()

	// serverPID waits until the workload web has logged its start so often.
	serverPID := func(runs int) (server int) {
		t.Helper()
		n.eventually("the server's runs", func() error {
			if out, err := n.try("logs", "web", "--since", "1h", "--follow=false"); err != nil || strings.Count(out, "8123\n") != runs {
				return fmt.Errorf("want %d runs: %w\n%s", runs, err, out)
			}
			return nil
		})
		for _, pid := range cgroupPIDs(t, n.openInstance()) {
			if command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); strings.Contains(string(command), ":8123") {
				return pid
			}
		}
		t.Fatal("the server does not run")
		return 0
	}
	kill(t, serverPID(1))
	server := serverPID(2)
	if err := containsAll(n.followRemedy(health.ContainerCrashed, "web"), "8123"); err != nil {
		t.Error(err)
	}
	kill(t, n.report().PID)
	kill(t, server)
	n.up()
	serverPID(3)
	check("web signal 2")

	n.holdfast("restart", n.kubectl("get", "pod", "-l", "app=calm", "-o", "jsonpath={.items[0].metadata.name}"))
	n.kubectl("rollout", "restart", "deployment/calm")
	n.waitForRollouts("deployment/calm")
	n.kubectl("delete", "pod", "exits")
	n.holdfast("down")
	n.up()
	serverPID(4)
	check("web signal 2")
	n.awaitOutput("logs exits --since 1h", "open /missing.conf")
	n.awaitOutput("logs web --previous", "exited with code 137 (SIGKILL)")
	t.Log(n.holdfast("status", "--past"))
}

// TestHistoryOfApplication reads the logs of two workloads at once, and finds a failed revision on the dashboard.
func TestHistoryOfApplication(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium")
	n := startNode(t)
	n.write("shop.yaml", demoWorkload("Deployment", "front", "", demoImage, "serve", "", "")+
		demoWorkload("Job", "migrate", "", demoImage, "echo, migrated", "", "restartPolicy: Never"))
	n.awaitOutput("logs shop --follow=false", "serving on", "migrated")
	n.awaitOutput("logs app/shop --since 1h --follow=false", "serving on", "migrated")
	n.awaitOutput("status --past", "Application shop: revision 1")
	n.wantResult("logs app/front", 1, `is part of the application "shop"`)

	n.awaitOutput("status --past", "revision 1 (Good)")
	n.write("shop.yaml", demoWorkload("Deployment", "front", "", demoImage, "cat, /missing.conf", "", ""))
	n.awaitOutput("status --past", "revision 2 (RolledBack)")
	n.waitForRollouts("deployment/front")
	dashboard := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard")
	tab := browser.Start(t)
	tab.Open(t, dashboard.URL)
	tab.Shows(t, "RolledBack", "open /missing.conf", "container main exited with code 1")
}
