//go:build full

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestHealthyNodeIsSilent runs cert-manager from its chart, Traefik, CronJobs, rollouts and scheduled
// backups through a restart and a power cut. The only message may be that of the power cut. The test
// lasts an hour in the soak tier.
func TestHealthyNodeIsSilent(t *testing.T) {
	t.Parallel()
	duration := 10 * time.Minute
	if testkit.Soak {
		duration = time.Hour
	}
	host := newIsolatedHost(t)
	hook := serveWebhook(t, host)
	repo := newRepository(t)
	n := host.startNode(t,
		`notifications: {urls: ["generic+http://127.0.0.1:8099/hook"]}`,
		fmt.Sprintf(`backups: {repository: %s, passwordFile: %s, schedule: "@every 10m"}`, repo.dir, repo.passwordFile),
		// These two describe the host that runs the test, whose disk other work may be filling.
		`silences: [{code: HostUnfit}, {code: NodeDiskFilling}]`)
	began := time.Now()

	short := alarmCronJob("short", "", "ttlSecondsAfterFinished: 0,", `exit, "0"`)
	long := alarmCronJob("long", "concurrencyPolicy: Forbid,", "", "sleep, 150s")
	// With the default backoff limit, a Job that the power cut interrupts runs again.
	n.write("jobs.yaml", strings.ReplaceAll("---\n"+short+"\n---\n"+long, "backoffLimit: 0, ", ""))
	n.write("storage.yaml", read(t, "../../examples/storage.yaml"))
	servesSite := deployHTTPS(host, n)

	const rounds = 12
	for round := range rounds {
		switch round {
		case rounds / 3:
			n.holdfast("down")
			n.up()
		case 2 * rounds / 3:
			in := n.losePower()
			host.host.run(t, "ip link delete "+in.Bridge())
			writeFile(t, n.root+"/logs/last-run.json", `{"pid": 1, "bootID": "an earlier boot"}`)
			n.up()
		}
		probed := fmt.Sprintf(`env: [{name: ROUND, value: "%d"}], readinessProbe: {httpGet: {port: 8080}, initialDelaySeconds: 20}`, round)
		n.write("web.yaml", "---\n"+alarmDeployment("web", probed)+"\n---\n"+alarmService("web", "", "web", 8080))
		n.awaitOutput("kubectl get deployment web -o jsonpath={.status.observedGeneration}/{.status.replicas}/{.status.readyReplicas}", fmt.Sprint(round+1, "/1/1"))
		n.eventually("the site is served", servesSite)

		// The passing of time is what is tested.
		time.Sleep(time.Until(began.Add(duration * time.Duration(round+1) / rounds)))
	}

	n.awaitOutput("restic snapshots", "/holdfast/")
	var got []string
	for _, match := range regexp.MustCompile(`((?:ERROR|WARNING|RESOLVED) .*) \(.*\)\n`).FindAllStringSubmatch(hook.text(), -1) {
		got = append(got, match[1])
	}
	if want := []string{"WARNING Node edge-1: UnplannedReboot"}; !slices.Equal(got, want) {
		t.Errorf("got the messages %q, want %q:\n%s", got, want, hook.text())
	}
}
