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
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A dashboardUser has a node's dashboard open in Chromium.
type dashboardUser struct {
	*node
	url string
	tab *browser.Tab
}

func newDashboardUser(n *node) *dashboardUser {
	return &dashboardUser{n, browser.StartDashboard(n.t, holdfastBin, "--root-dir", n.root, "dashboard").URL, browser.Start(n.t)}
}

// with returns the user of another dashboard of the node, in the same tab.
func (u *dashboardUser) with(flags ...string) *dashboardUser {
	return &dashboardUser{u.node, browser.StartDashboard(u.t, holdfastBin, append([]string{"--root-dir", u.root, "dashboard"}, flags...)...).URL, u.tab}
}

// as returns the user of a dashboard that has the kubeconfig of a new account.
func (u *dashboardUser) as(user string, flags ...string) *dashboardUser {
	kubeconfig := filepath.Join(u.t.TempDir(), "kubeconfig")
	u.holdfast(append([]string{"kubeconfig", "--user", user, "--server", "127.0.0.1", "--file", kubeconfig}, flags...)...)
	return u.with("--kubeconfig", kubeconfig)
}

// opens loads a page, and waits until it has the texts.
func (u *dashboardUser) opens(path string, texts ...string) {
	u.t.Helper()
	u.tab.Open(u.t, u.url+path)
	u.tab.Shows(u.t, append(texts, "Live")...)
}

// awaitLines waits until the texts of the log's lines are want.
func (u *dashboardUser) awaitLines(want ...string) {
	u.t.Helper()
	u.eventually("the log has the lines", func() error {
		got := browser.Eval[[]string](u.t, u.tab, `[...document.getElementById("log").children].map((line) => line.lastChild.data)`)
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %d lines, beginning with %q; want %d, beginning with %q", len(got), got[:min(len(got), 2)], len(want), want[0])
		}
		return nil
	})
}

// downloads returns the name and the content of the file that the log's link leads to.
func (u *dashboardUser) downloads() (name, content string) {
	u.t.Helper()
	file := browser.Eval[[]string](u.t, u.tab, `fetch(document.querySelector("a[download]").href)
		.then(async (r) => [r.headers.get("Content-Disposition").split("=")[1], await r.text()])`)
	return file[0], file[1]
}

// TestDashboardLogs reads, in Chromium, the logs that the API alone does not have or does not order.
func TestDashboardLogs(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium")
	n := startNode(t)
	n.importBusybox()
	const kilobyte = `s=xxxxxxxxxx; s=$s$s$s$s$s$s$s$s$s$s; s=$s$s$s$s$s$s$s$s$s$s; `
	repeat := func(count int, command string) string {
		return fmt.Sprintf(`i=0; while test $i != %d; do i=$((i+1)); %s; done; `, count, command)
	}
	nightly := demoWorkload("CronJob", "nightly", `schedule: "0 0 1 1 *"`, demoImage, "cat, /dump.sql", "", "restartPolicy: OnFailure")
	n.kubectlIn(scriptDeployment("flood", "", `echo the first line; `+kilobyte+repeat(11000, "echo $s")+"exec sleep 100000")+
		scriptDeployment("talk", "replicas: 3", `echo we talk; `+repeat(1500, "echo hit $i of ${HOSTNAME#talk}")+"exec sleep 100000")+
		scriptDeployment("crash", "", twice("echo run x$runs; exit 1"))+
		strings.Replace(nightly, "jobTemplate: {spec: {", "jobTemplate: {spec: {backoffLimit: 1, ", 1), "apply", "-f", "-")
	n.kubectl("create", "job", "nightly-29000000", "--from=cronjob/nightly") // The name is like the controller's.
	owner := newDashboardUser(n)
	viewer := owner.as("anna")

	n.subtest("a search ignores the pod's name, and survives a reload", func(t *testing.T) {
		owner.opens("workloads/default/deployment/talk", "hit 1500")
		owner.tab.Press(t, "/\btalk")
		owner.awaitLines("we talk", "we talk", "we talk")
		owner.tab.Open(t, browser.Eval[string](t, owner.tab, "location.href"))
		owner.awaitLines("we talk", "we talk", "we talk")
	})

	n.subtest("of many matches, the latest remain", func(*testing.T) {
		var hits []string
		n.eventually("all pods have written their lines", func() error {
			_, content := owner.downloads()
			hits = nil
			for line := range strings.Lines(content) {
				if i := strings.Index(line, "hit "); i >= 0 {
					hits = append(hits, strings.TrimSpace(line[i:]))
				}
			}
			if len(hits) != 3*1500 {
				return fmt.Errorf("got %d lines", len(hits))
			}
			return nil
		})
		for _, user := range []*dashboardUser{owner, viewer, viewer} {
			user.opens("workloads/default/deployment/talk?search=hit")
			user.awaitLines(hits[len(hits)-2000:]...)
		}
	})

	n.subtest("a rotated log is shown, searched and downloaded", func(t *testing.T) {
		n.waitForApp("flood")
		n.eventually("the log is rotated", func() error {
			if files, _ := filepath.Glob(filepath.Join(n.root, "logs/pods/default_flood-*/main/0.log.*")); len(files) == 0 {
				return errors.New("it has one file")
			}
			return nil
		})
		owner.opens("workloads/default/deployment/flood", "xxxxxxxxxx")
		owner.tab.Press(t, "/\bfirst line")
		owner.awaitLines("the first line")
		n.eventually("the download has all lines", func() error {
			_, content := owner.downloads()
			if lines := strings.Count(content, "\n"); lines != 11001 {
				return fmt.Errorf("got %d", lines)
			}
			return nil
		})

		viewer.opens("workloads/default/deployment/flood?search=first+line", "only each container's current log file")
		n.eventually("a dashboard without the files says what it has searched", func() error {
			return containsAll(browser.Eval[string](t, viewer.tab, `document.getElementById("log").dataset.empty`), "No match in the current log file")
		})
	})

	n.subtest("a failed CronJob has its output without a pod", func(t *testing.T) {
		const output = "open /dump.sql: no such file"
		owner.opens("workloads/default/cronjob/nightly", "No pods.", "the last run failed: container main exited with code 1",
			"holdfast --root-dir "+n.root+" logs cronjob/nightly")
		n.eventually("the problem and the log have the output", func() error {
			texts := browser.Eval[[]string](t, owner.tab, `[".problems pre", "#log"].map((s) => document.querySelector(s)?.textContent ?? "")`)
			return errors.Join(containsAll(texts[0], output), containsAll(texts[1], output))
		})
		inspectPage(t, owner.tab, "cronjob")
	})

	n.subtest("each run has a download of its own", func(t *testing.T) {
		n.waitForApp("crash")
		pod := n.podsOfApp("crash")[0].Name
		owner.opens("pods/default/"+pod, "Running 2")
		current, _ := owner.downloads()
		owner.opens("pods/default/" + pod + "?run=previous")
		owner.awaitLines("run xx")
		if previous, content := owner.downloads(); previous == current || strings.Count(content, "\n") != 1 {
			t.Errorf("the current run is %s, and the previous one %s with %q", current, previous, content)
		}
	})
}

// brokenWords is a script that lists the words in the page's tables and tiles that do not stand on one line.
const brokenWords = `(() => {
	const broken = [];
	for (const part of document.querySelectorAll("table.compact, .tiles")) {
		for (const texts = document.createTreeWalker(part, NodeFilter.SHOW_TEXT); texts.nextNode();) {
			for (const word of texts.currentNode.data.matchAll(/\S+/g)) {
				const range = new Range();
				range.setStart(texts.currentNode, word.index);
				range.setEnd(texts.currentNode, word.index + word[0].length);
				if (new Set([...range.getClientRects()].map((r) => r.top)).size > 1) broken.push(word[0]);
			}
		}
	}
	return broken;
})()`

// TestDashboardIsCurrent checks in Chromium that the pages hide no failure, and repeat nothing that is over.
func TestDashboardIsCurrent(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium", "loop", "mkfs.ext4")
	repo, hostDir := newRepository(t), t.TempDir()
	n := newNode(t)
	n.configure("  volumeStatsAggPeriod: 1s\n" + repo.settings("paths: {"+hostDir+": live}") + "\n")
	// The last process has stopped while two claims were filling.
	forecast := func(claim string) string {
		return fmt.Sprintf(`{"code": "VolumeFilling", "severity": "warning", "object": "PersistentVolumeClaim default/%s",
			"message": "the volume will be full in 5m", "since": %q}`, claim, time.Now().Format(time.RFC3339))
	}
	testkit.Must(t, os.MkdirAll(filepath.Join(n.root, "history"), 0o700))
	testkit.WriteFile(t, filepath.Join(n.root, "history", "problems.json"),
		`{"version": 1, "masked": true, "problems": [`+forecast("outgrown")+", "+forecast("filling")+"]}")
	n.up()

	const app, host = "paperless-document-archive", "documents.family.home.example.org"
	ingress := func(name, host string) string {
		return serviceFor(name, name, 8080) + "---\n{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: " + name + "}, spec: {rules: [{host: " + host +
			", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: " + name + ", port: {number: 8080}}}}]}}]}}\n"
	}
	archive := func(container string) string {
		return server(app, container, mountsClaim("outgrown")) + claimOf("outgrown", "1Mi") + ingress(app, host)
	}
	n.write(app+".yaml", archive(mountsData))
	n.write("filling.yaml", claimAndPod("filling", "100Mi", ""))
	testkit.WriteFile(t, filepath.Join(hostDir, "salaries"), "1")
	n.kubectl("create", "namespace", "shop")
	n.kubectl("create", "namespace", "payroll")
	n.write("both.yaml", inNamespace("shop", server("front", "", ""))+inNamespace("payroll", ingress("payroll-back", "payroll.example.org")+
		server("payroll-back", mountsData, "volumes: [{name: data, hostPath: {path: "+hostDir+"}}]")))
	owner := newDashboardUser(n)

	n.subtest("a restart leaves no old forecast", func(t *testing.T) {
		n.waitForApp(app)
		n.kubectl("exec", "deployment/"+app, "--", "/demo", "burn", "disk", "/data/all", "2Mi")
		owner.opens("storage/default/outgrown", "more than its size")
		if text := browser.Eval[string](t, owner.tab, `document.querySelector(".problems").textContent`); strings.Contains(text, "VolumeFilling") {
			t.Errorf("a volume that is full has a forecast: %s", text)
		}
		owner.opens("storage/default/filling", "there is no new forecast yet")
		pageHides(t, owner.tab, "full in 5m")
	})

	n.subtest("a phone shows whole names and addresses", func(t *testing.T) {
		owner.opens("?workloads=1", host)
		owner.tab.Emulate(t, browser.Phone, false)
		owner.tab.Shows(t, app, host)
		if broken := browser.Eval[[]string](t, owner.tab, brokenWords); len(broken) > 0 {
			t.Errorf("these words are broken: %q", broken)
		}
		inspectPage(t, owner.tab, "overview")
	})

	n.subtest("the disk has the size that top shows", func(*testing.T) {
		size := strings.Fields(strings.Split(n.holdfast("top", "nodes"), "\n")[1])[6]
		unit := strings.IndexAny(size, "MGT")
		owner.opens("", "free of "+size[:unit]+" "+size[unit:]+"B")
	})

	n.subtest("the application of a static pod links to it", func(t *testing.T) {
		owner.tab.Open(t, browser.Eval[string](t, owner.tab, `[...document.querySelectorAll("#applications a")].find((a) => a.text === "filling").href`))
		owner.tab.Shows(t, "filling-edge-1 Running")
	})

	n.subtest("a file's workload has that source for every user", func(*testing.T) {
		owner.as("anna").opens("workloads/shop/deployment/front", "Source file")
		owner.as("bert", "--namespace", "shop").opens("workloads/shop/deployment/front", "Source both.yaml:")
	})

	n.subtest("Storage shows a backup that fails after a good one", func(t *testing.T) {
		n.awaitOutput("backup --now", "default/outgrown")
		owner.opens("storage", "default/outgrown")
		testkit.Must(t, os.Rename(repo.dir, repo.dir+".gone"))
		if out, err := n.try("backup", "--now"); err == nil {
			t.Fatalf("the backup has succeeded: %s", out)
		}
		owner.tab.Shows(t, "the backup has failed")
		inspectPage(t, owner.tab, "backup-failed")
		owner.opens("storage/default/outgrown", "the backup has failed")
	})

	n.subtest("a namespace shows nothing of an application's other namespace", func(t *testing.T) {
		// The host directory of the other namespace makes the next backup incomplete.
		testkit.Must(t, os.Rename(repo.dir+".gone", repo.dir))
		testkit.Must(t, os.Rename(hostDir, hostDir+".gone"))
		defer func() { testkit.Must(t, os.Rename(hostDir+".gone", hostDir)) }()
		n.awaitOutput("backup --now", hostDir)
		if codes := n.backupProblems(); !slices.Contains(codes, health.BackupIncomplete) {
			t.Fatalf("the backups have the problems %v", codes)
		}
		owner.opens("storage", "BackupIncomplete", hostDir)
		owner.opens("", "payroll-back", "payroll.example.org", "2/2")

		shop := owner.with("--namespace", "shop")
		for path, text := range map[string]string{"?workloads=1": "1/1", "pods": "front-", "storage": "Backups", "sources": "both.yaml", "workloads/shop/deployment/front": "Ready"} {
			shop.opens(path, text)
			pageHides(t, shop.tab, "payroll", hostDir, app, "BackupIncomplete")
		}
	})

	n.subtest("a held workload says so", func(*testing.T) {
		n.write(app+".yaml", archive(mountsData+", typo: 1"))
		owner.opens("workloads/default/deployment/"+app, app+" Held", "typo")
	})

	n.subtest("a restart causes no raw notices", func(t *testing.T) {
		owner.opens("pods")
		browser.Eval[bool](t, owner.tab, `window.notices = new Set(), new MutationObserver(() => document.querySelectorAll(".notices li").forEach((li) => notices.add(li.textContent)))
			.observe(document.body, {subtree: true, childList: true, characterData: true}), true`)
		n.holdfast("restart")
		n.write("late.yaml", demoPod("late", "serve", ""))
		owner.tab.Shows(t, "Live", "late-edge-1")
		if notices := browser.Eval[string](t, owner.tab, `[...notices].join("\n")`); strings.Contains(notices, "connection refused") {
			t.Errorf("the page has had these notices:\n%s", notices)
		}
	})
}
