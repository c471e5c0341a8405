//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// healthyWorkloads returns ten workloads, with a Service, an autoscaler and a claim.
func healthyWorkloads() string {
	const requests = "resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {memory: 64Mi}}"
	text := demoWorkload("Deployment", "shop", "", demoImage, "serve", requests+", volumeMounts: [{name: d, mountPath: /d}]",
		"volumes: [{name: d, persistentVolumeClaim: {claimName: uploads}}]") + `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: uploads}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 8080}]}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: shop}, spec: {maxReplicas: 2,
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: shop}, metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 9000}}}]}}
`
	for _, name := range []string{"blog", "mail", "photos", "wiki"} {
		text += demoWorkload("Deployment", name, "", demoImage, "sleep, forever", requests, "")
	}
	return text + demoWorkload("StatefulSet", "postgres", "", demoImage, "sleep, forever", requests, "") +
		demoWorkload("DaemonSet", "exporter", "", demoImage, "sleep, forever", "", "") +
		demoWorkload("Deployment", "staging", "replicas: 0", demoImage, "serve", "", "") +
		demoWorkload("Job", "migrate", "", demoImage, `exit, "0"`, "", "restartPolicy: Never") +
		demoWorkload("CronJob", "backup", `schedule: "0 3 1 1 *"`, demoImage, `exit, "0"`, "", "restartPolicy: Never")
}

// brokenWorkloads returns five workloads, each with another error.
func brokenWorkloads() string {
	return demoWorkload("Deployment", "api", "replicas: 2", demoImage, "cat, /etc/api.conf", "", "") +
		demoWorkload("Deployment", "search", "", "127.0.0.1:1/search:2", "serve", "", "") +
		demoWorkload("Deployment", "resizer", "", demoImage, "burn, memory, 200Mi, 5s", "resources: {limits: {memory: 32Mi}}", "") +
		demoWorkload("StatefulSet", "queue", "", demoImage, "serve", "envFrom: [{secretRef: {name: queue}}]", "") +
		demoWorkload("Job", "report", "backoffLimit: 0", demoImage, `exit, "3"`, "", "restartPolicy: Never")
}

// TestHealth runs fifteen workloads, five of which are broken, and compares the views of them.
func TestHealth(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "chromium")
	n := newNode(t)
	n.flags = configFlags(t, "kubelet: {volumeStatsAggPeriod: 2s}")
	n.up()
	n.write("healthy.yaml", healthyWorkloads())
	n.write("broken.yaml", brokenWorkloads())
	broken := n.hasErrors("CrashLoop Deployment default/api", "ContainerCannotStart StatefulSet default/queue", "JobFailed Job default/report",
		"OutOfMemory Deployment default/resizer", "ImagePullFailed Deployment default/search")
	shows := func(command string, texts ...string) {
		n.t.Helper()
		n.eventually(command, func() error {
			out, _ := n.try(strings.Fields(command)...)
			return containsAll(strings.Join(strings.Fields(out), " "), texts...)
		})
	}

	n.subtest("each cause is one error in status and in the gauge", func(t *testing.T) {
		n.eventually("the errors", broken)
		shows("status -o wide", "| demo: open /etc/api.conf", "(2 pods)", "connection refused: cannot pull image 127.0.0.1:1/search:2", "deployment/api 0/2 Failing")
		out, err := n.try("status")
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 4 || strings.Count(out, "search:2") != 1 {
			t.Errorf("want exit code 4 and the image named once, got %v:\n%s", err, out)
		}
		t.Log(out)
		n.eventually("the gauge", func() error {
			metrics := n.kubectl("get", "--raw", "/api/v1/nodes/"+n.name+"/proxy/metrics")
			if got := regexp.MustCompile(`(?m)^holdfast_problems.*severity="error"} 1$`).FindAllString(metrics, -1); len(got) != 5 {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
		shows("logs api --previous", "/main demo: open /etc/api.conf")
		n.holdfast("logs", "job/report") // it has finished, so following it ends
	})

	n.subtest("usage has its own warnings", func(*testing.T) {
		n.kubectl("rollout", "status", "deployment/shop")
		n.kubectl("exec", "deployment/shop", "--", "/demo", "burn", "disk", "/d/f", "29Mi")
		_, _ = n.tryKubectl("", "exec", "deployment/wiki", "--", "/demo", "burn", "memory", "200Mi", "5s") // it is killed
		shows("status", "default/uploads: the volume contains 29Mi, more than its size of 10Mi", "default/wiki: container main ran out of memory")
		shows("top volumes", "pvc/uploads 29Mi 10Mi [##########] 290%")
	})

	n.subtest("a problem ends with its cause, and history outlives a restart", func(t *testing.T) {
		measured := func() (seconds float64, err error) {
			out, err := n.tryKubectl("", "get", "--raw", v1alpha1.Path+"/namespaces/default/workloadusages/deployment.shop?window=7d")
			var usage v1alpha1.WorkloadUsage
			if err = errors.Join(err, json.Unmarshal([]byte(out), &usage)); err != nil || usage.History == nil {
				return 0, fmt.Errorf("no history: %s: %w", out, err)
			}
			return usage.History.CPU.Measured.Seconds(), nil
		}
		var before float64
		n.eventually("there is history", func() (err error) { before, err = measured(); return err })
		n.write("typo.yaml", demoPod("typo", "serve", "    imag: x\n"))
		shows("status", "ManifestInvalid")
		n.remove("typo.yaml")
		n.eventually("the errors", broken)
		n.holdfast("restart")
		if got := fmt.Sprint(n.report().Warnings); !strings.Contains(got, "more than its size") {
			t.Errorf("the restart has ended the claim's problem: %s", got)
		}
		shows("status --past", "error ManifestInvalid typo.yaml")
		if after, err := measured(); after < before {
			t.Errorf("%v s of history after the restart, %v s before: %v", after, before, err)
		}
		shows("top pods --window 7d", "MEM-PEAK", "deployment/shop 1/1")
	})

	n.subtest("the dashboard", func(t *testing.T) {
		dashboard, tab := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard"), browser.Start(t)
		for _, page := range []struct {
			name, path string
			texts      []string
		}{
			{"overview", "", []string{"5 errors", "demo: open /etc/api.conf", "10 of 15", "PersistentVolumeClaim default/uploads", "History", "eviction at"}},
			{"workload", "workloads/default/deployment/shop?window=day", []string{"1 of 1 updated", "1 to 2 replicas", ":8080", "29 MiB of 10 MiB", "24 h ago"}},
			{"cronjob", "workloads/default/cronjob/backup", []string{"0 3 1 1 *", "Last success never"}},
			{"claim", "storage/default/uploads", []string{"290%", "size 10 MiB"}},
			{"crash", "workloads/default/deployment/api", []string{"api Failing", "/main demo: open /etc/api.conf"}},
		} {
			tab.Open(t, dashboard.URL+page.path)
			tab.Shows(t, append(page.texts, "Live")...)
			inspectPage(t, tab, page.name)
		}
	})

	n.subtest("damaged history costs nothing else", func(t *testing.T) {
		kill(t, n.report().PID)
		files, _ := filepath.Glob(filepath.Join(n.root, "history", "*")) // the pattern is valid
		for _, file := range files {
			if err := os.WriteFile(file, []byte("HFU\x01 damaged"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if n.up(); len(files) < 2 {
			t.Errorf("the history has the files %q, want those of usage and problems", files)
		}
		n.remove("broken.yaml")
		n.eventually("only the finished Job is retained", n.hasErrors("JobFailed Job default/report"))
		n.kubectl("delete", "job/report")
		n.eventually("no error is left", n.hasErrors())
		n.holdfast("status")
	})
}

// inspectPage checks the open page at the widths of a phone and a desktop, and takes screenshots.
func inspectPage(t *testing.T, tab *browser.Tab, name string) {
	t.Helper()
	tab.Emulate(t, browser.Phone, true)
	if browser.Eval[bool](t, tab, "document.documentElement.scrollWidth > innerWidth") {
		t.Errorf("%s is wider than a phone", name)
	}
	tab.Screenshot(t, name+"-phone")
	tab.Emulate(t, browser.Desktop, false)
	tab.Screenshot(t, name)
}
