//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// scriptDeployment returns a Deployment that runs a shell script, with 32 MiB of memory and an emptyDir at /data.
func scriptDeployment(name, spec, script string) string {
	return demoWorkload("Deployment", name, spec, busyboxImage, fmt.Sprintf("sh, -c, %q", script),
		"resources: {limits: {memory: 32Mi}}, "+mountsData, "volumes: [{name: data, emptyDir: {}}]")
}

// twice returns a script that runs a failing command in the first two runs of its container, and then sleeps.
func twice(command string) string {
	return `runs=$(cat /data/runs); echo x$runs >/data/runs; test "$runs" = xx && exec sleep 100000; ` + command
}

// chartMarks returns the tooltips of the marks on each chart of the open page.
func chartMarks(t *testing.T, tab *browser.Tab) [][]string {
	t.Helper()
	return browser.Eval[[][]string](t, tab,
		`[...document.querySelectorAll(".chart")].map((chart) => [...chart.querySelectorAll("path.mark")].map((mark) => mark.textContent))`)
}

func pageHides(t *testing.T, tab *browser.Tab, texts ...string) {
	t.Helper()
	page := browser.Eval[string](t, tab, "document.body.textContent") // This includes what is folded.
	for _, text := range texts {
		if strings.Contains(page, text) {
			t.Errorf("the page has %q: %s", text, tab.Text(t))
		}
	}
}

// TestDashboardAgreesWithStatus checks in Chromium that the pages say what the node knows, and no more.
func TestDashboardAgreesWithStatus(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium")
	n := startNode(t)
	n.importBusybox()
	// The loop in "hog" doubles a string until the container is killed.
	n.kubectlIn(scriptDeployment("hog", "", twice("s=x; while true; do s=$s$s; done"))+scriptDeployment("crash", "", twice("exit 1")), "apply", "-f", "-")
	n.write("talk.yaml", scriptDeployment("talk", "replicas: 2",
		`i=0; while test $i != 400; do i=$((i+1)); echo "line $i."; done; while true; do test -e /data/more && echo more && exec sleep 100000; sleep 1; done`))
	// These are written now, so that their trials overlap.
	n.write("web.yaml", server("web", readiness, ""))
	withClaim := func(app string) string {
		return demoWorkload("Deployment", app, "", demoImage, "serve", mountsData, mountsClaim(app+"-data")) + claimOf(app+"-data", "1Mi")
	}
	n.write("payroll.yaml", withClaim("payroll"))
	n.write("cart.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n"+inNamespace("shop", withClaim("cart")))

	dashboard := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard")
	tab := browser.Start(t)
	open := func(url string) {
		n.t.Helper()
		tab.Open(n.t, url)
		tab.Shows(n.t, "Live")
	}
	awaitLog := func(text string, lines int) {
		n.t.Helper()
		n.eventually(fmt.Sprintf("the log has %d lines with %q, and no error", lines, text), func() error {
			log := browser.Eval[[]string](n.t, tab, `((log) => [log.textContent, log.dataset.error ?? ""])(document.getElementById("log"))`)
			if strings.Count(log[0], text) != lines || log[1] != "" {
				return fmt.Errorf("the error is %q, and the log ends with %q", log[1], log[0][max(len(log[0])-300, 0):])
			}
			return nil
		})
	}

	n.subtest("a search reads the whole log", func(t *testing.T) {
		open(dashboard.URL + "workloads/default/deployment/talk")
		awaitLog("line 400.", 2)
		open(dashboard.URL + "workloads/default/deployment/talk") // Now only the end of each log is loaded.
		awaitLog("line ", 400)
		tab.Press(t, "/\bline 150.")
		awaitLog("line ", 2)
		awaitLog("line 150.", 2)
		tab.Press(t, "x")
		n.eventually("the box says that nothing matches", func() error {
			return containsAll(browser.Eval[string](t, tab, `getComputedStyle(document.getElementById("log"), "::after").content`), "No match")
		})
		inspectPage(t, tab, "no-match")
	})

	n.subtest("a log continues after a restart", func(*testing.T) {
		open(dashboard.URL + "workloads/default/deployment/talk")
		awaitLog("line 400.", 2)
		n.holdfast("restart")
		n.eventually("a pod writes a line", func() error {
			_, err := n.tryKubectl("", "exec", "deployment/talk", "--", "touch", "/data/more")
			return err
		})
		awaitLog("more", 1)
		awaitLog("line 400.", 2)
		n.holdfast("restart", "talk")
		n.waitForRollouts("deployment/talk")
		awaitLog("line 400.", 4)
	})

	n.subtest("each OOM kill is marked, and no other exit", func(t *testing.T) {
		podPage := func(app string) string { return "pods/default/" + n.podsOfApp(app)[0].Name }
		for _, path := range []string{podPage("hog"), "workloads/default/deployment/hog"} {
			open(dashboard.URL + path)
			tab.Shows(t, "shortage, ", "container main ran out of memory, 2 times")
			for _, marks := range chartMarks(t, tab) {
				if strings.Count(strings.Join(marks, "\n"), "ran out of memory") != 2 || len(marks) != 2 || strings.Contains(marks[0], "times") {
					t.Errorf("%s has the marks %q, want each kill once", path, marks)
				}
			}
			inspectPage(t, tab, "oom-"+strings.Split(path, "/")[0])
		}
		for _, path := range []string{podPage("crash"), "workloads/default/deployment/crash", ""} {
			open(dashboard.URL + path)
			tab.Shows(t, "exited with code 1, 2 times")
			if marks := slices.Concat(chartMarks(t, tab)...); len(marks) > 0 {
				t.Errorf("/%s has the marks %q", path, marks)
			}
		}
	})

	n.subtest("Sources flags an edit that was rolled back", func(t *testing.T) {
		open(dashboard.URL + "sources")
		tab.Shows(t, "web.yaml Applied")
		n.write("web.yaml", demoWorkload("Deployment", "web", recreate, demoImage, "cat, /absent", readiness, ""))
		n.waitForFileProblem(health.RolledBack, "web.yaml")
		tab.Shows(t, "web.yaml 1 error", "RolledBack", "/absent: no such file", "talk.yaml Applied")
		inspectPage(t, tab, "rolled-back")
	})

	n.subtest("an open problem stays open when others arrive", func(t *testing.T) {
		open(dashboard.URL)
		tab.Shows(t, "/absent: no such file")
		for _, name := range []string{"a", "b", "c"} {
			n.write(name+".yaml", demoPod(name, "serve", "    typo-of-"+name+": 1\n"))
		}
		tab.Shows(t, "a.yaml:12", "b.yaml:12", "c.yaml:12", "/absent: no such file")
		inspectPage(t, tab, "problems")
	})

	n.subtest("a namespace shows nothing of the others", func(t *testing.T) {
		open(dashboard.URL + "storage?chains=1")
		tab.Shows(t, "payroll-data Bound", "cart-data Bound")

		shop := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard", "--namespace", "shop")
		for path, text := range map[string]string{"": "cart Good", "pods": "cart-", "storage?chains=1": "cart-data Bound", "sources": "cart.yaml Applied"} {
			open(shop.URL + path)
			tab.Shows(t, text)
			pageHides(t, tab, "payroll", "default", "web.yaml", "typo-of", "/absent", "out of memory")
		}
	})

	n.subtest("a context selects its namespace, until the account is revoked", func(t *testing.T) {
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		n.holdfast("kubeconfig", "--user", "anna", "--namespace", "shop", "--server", "127.0.0.1", "--file", kubeconfig)
		open(browser.StartDashboard(t, holdfastBin, "dashboard", "--kubeconfig", kubeconfig, "--all-namespaces").URL)
		tab.Shows(t, "not authorized to read pods")

		open(browser.StartDashboard(t, holdfastBin, "dashboard", "--kubeconfig", kubeconfig).URL)
		tab.Shows(t, "namespace shop", "cart Good 1/1")
		pageHides(t, tab, "not authorized to read pods", "not authorized to read workloads")
		inspectPage(t, tab, "context")

		n.holdfast("kubeconfig", "--revoke", "anna")
		tab.Shows(t, "The API rejects your credentials", "revoked")
		pageHides(t, tab, "does not respond", "cart")
		inspectPage(t, tab, "revoked")
	})
}

// TestDashboardChartsOfDayAndWeek starts a node with eight days of stored usage.
func TestDashboardChartsOfDayAndWeek(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium")
	n := newNode(t)
	const step = 5 * time.Minute
	now := time.Now()
	history := archive.New(filepath.Join(n.root, "history"))
	for at := now.Add(-7*24*time.Hour - 2*time.Hour).Truncate(step); now.Sub(at) > 2*time.Hour; at = at.Add(step) {
		// Each peak is higher than what the test's node and pod can use, and only one window has it as its highest.
		mean, peak := float32(1<<20), float32(1<<20)
		switch age := now.Sub(at).Round(time.Hour); {
		case age == 12*time.Hour:
			peak = 2 << 40
		case age == 84*time.Hour:
			peak = 3 << 40
		case age > 7*24*time.Hour+time.Hour:
			peak = 4 << 40
		case age >= 120*time.Hour && age <= 144*time.Hour:
			continue // The node was off for a day.
		}
		bucket := archive.Bucket{Seconds: uint16(step.Seconds()), Mean: mean, Peak: peak}
		testkit.Must(t, history.Append(archive.Frame{Start: at.Unix(), Entries: []archive.Entry{
			{Key: archive.Key{Kind: "node"}, Buckets: archive.Buckets{archive.Memory: bucket}},
			{Key: archive.Key{Kind: "Deployment", Namespace: "default", Name: "web"}, Buckets: archive.Buckets{archive.Memory: bucket}},
			{Key: archive.Key{Kind: "claim", Namespace: "default", Name: "data"}, Buckets: archive.Buckets{archive.Used: bucket}},
		}}))
	}
	n.configure("  volumeStatsAggPeriod: 1s\n")
	n.up()
	n.write("web.yaml", demoWorkload("Deployment", "web", "", demoImage, "serve", mountsData, mountsClaim("data"))+claimOf("data", "1Mi"))
	n.waitForApp("web")
	dashboard := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard")
	tab := browser.Start(t)

	for name, path := range map[string]string{"node": "", "workload": "workloads/default/deployment/web", "claim": "storage/default/data"} {
		for _, window := range []struct {
			name, axis, peak string
			hasGap           bool
		}{
			{"day", "24 h ago", "peak 2.0 TiB", false},
			{"week", "7 days ago", "peak 3.0 TiB", true},
		} {
			tab.Open(t, dashboard.URL+path+"?window="+window.name)
			tab.Shows(t, "in the last "+window.name, window.axis, window.peak)

			// Each peak is half a window old. The gap of the week is around 130 of its 600 units.
			columns := browser.Eval[[]struct {
				X     float64
				Label string
			}](t, tab, `[...[...document.querySelectorAll(".chart")].find((chart) => chart.textContent.includes("TiB")).querySelectorAll(".bucket")]
				.map((column) => ({x: column.x.baseVal.value, label: column.textContent}))`)
			hasGap, peaks := true, 0
			for _, c := range columns {
				hasGap = hasGap && (c.X < 120 || c.X > 140)
				if strings.Contains(c.Label, window.peak) {
					peaks++
					if c.X < 280 || c.X > 320 {
						t.Errorf("%s, %s: %q is at %v, want the middle", name, window.name, c.Label, c.X)
					}
				}
			}
			if hasGap != window.hasGap || peaks == 0 {
				t.Errorf("%s, %s: got a gap: %t, and %d columns with the peak: %v", name, window.name, hasGap, peaks, columns)
			}
			inspectPage(t, tab, name+"-"+window.name)
		}
	}
}
