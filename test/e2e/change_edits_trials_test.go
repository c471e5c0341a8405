//go:build full

package e2e

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestTrialsWaitForPodsAndJobs edits workloads whose pods only the owner replaces, and adds Jobs to others.
func TestTrialsWaitForPodsAndJobs(t *testing.T) {
	t.Parallel()
	const crash, onDelete, never = `exit, "1"`, "updateStrategy: {type: OnDelete}", "restartPolicy: Never"
	n := newIsolatedHost(t).startNode(t)
	manual := func(args string) {
		n.write("paused.yaml", demoWorkload("Deployment", "paused", recreate, demoImage, args, "", ""))
		n.write("db.yaml", demoWorkload("StatefulSet", "db", onDelete, demoImage, args, "", ""))
		n.write("agent.yaml", demoWorkload("DaemonSet", "agent", onDelete, demoImage, args, "", ""))
	}
	flags := t.TempDir()
	mountsFlags := never + ", volumes: [{name: data, hostPath: {path: " + flags + "}}]"
	jobs := map[string]string{
		"fails":     demoWorkload("Job", "fails", "backoffLimit: 0", demoImage, "cat, /data/fixed", mountsData, mountsFlags),
		"retries":   demoWorkload("Job", "retries", "backoffLimit: 20", demoImage, "cat, /data/ready", mountsData, mountsFlags),
		"expires":   demoWorkload("Job", "expires", "ttlSecondsAfterFinished: 0", demoImage, "echo", "", never),
		"vanishes":  demoWorkload("Job", "vanishes", "ttlSecondsAfterFinished: 0, backoffLimit: 0", demoImage, crash, "", never),
		"suspended": demoWorkload("Job", "suspended", "suspend: true", demoImage, crash, "", never),
		"nightly":   demoWorkload("CronJob", "nightly", "schedule: '* * * * *'", demoImage, "sleep, forever", "", never),
	}
	manual("serve")
	for name := range jobs {
		n.write(name+".yaml", configMap(name, "a: b"))
	}
	n.holdfast("wait", "--timeout", "5m")

	n.kubectl("rollout", "pause", "deployment/paused")
	manual(crash)
	for name, job := range jobs {
		n.write(name+".yaml", configMap(name, "a: b")+job)
	}
	n.holdfast("wait", "expires", "suspended", "nightly", "--timeout", "2m")
	for _, name := range []string{"fails", "vanishes"} {
		n.waitForFileProblem(health.RolloutFailed, name+".yaml", "BackoffLimitExceeded", "may have changed data")
	}

	// All of this outlasts the agent.
	n.stopAgent()
	n.up()
	n.awaitState("vanishes", "Failed", "BackoffLimitExceeded")
	n.awaitOutput("status retries -o json", "Job default/retries: it has not finished")
	n.awaitOutput("status paused -o json", "its rollout is paused")
	if out, err := n.try("wait", "db", "--timeout", "5s"); err == nil || !strings.Contains(out, "holdfast kubectl delete pod db-0") {
		t.Errorf("wait: got %v and %q, want what it waits for", err, out)
	}

	for _, name := range []string{"paused", "db", "agent"} {
		n.followRemedy(health.ManifestNotApplied, name)
	}
	writeFile(t, flags+"/ready", "")
	writeFile(t, flags+"/fixed", "")
	n.kubectl("delete", "job", "fails")
	n.awaitState("fails", "Good", "")
	n.awaitState("retries", "Good", "")
	for _, name := range []string{"paused", "db", "agent"} {
		n.waitForFileProblem(health.RolledBack, name+".yaml", "keeps exiting with code 1")
		n.waitForApp(name, "Args:[serve]")
	}
}

func TestStaticPodCountsForItsApplication(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	row := func(want string) {
		t.Helper()
		n.eventually("the row is "+want, func() error {
			out, _ := n.try("status")
			return containsAll(strings.Join(strings.Fields(out), " "), want)
		})
	}
	n.write("notes.yaml", demoPod("notes", "serve", "")+configMap("notes", "a: b"))
	n.holdfast("wait", "app/notes", "--timeout", "2m")
	row("notes Good 1/1")
	n.write("notes.yaml", demoPod("notes", `exit, "1"`, "")+configMap("notes", "a: b"))
	row("notes Degraded 0/1")
}

func TestEditsAndPodsWaitForTheHost(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	point, socket := t.TempDir(), filepath.Join(t.TempDir(), "s.sock")
	device := disktest.Loop(t, 16<<20).Path
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, point, "ext4")
	writeFile(t, point+"/table", "rows")
	write := func(name, version, path string) {
		n.write(name+".yaml", demoWorkload("Deployment", name, "", demoImage, "sleep, forever", mountsData+", env: [{name: V, value: "+version+"}]",
			"volumes: [{name: data, hostPath: {path: "+path+"}}]"))
	}

	write("store", "one", point)
	write("client", "one", socket)
	write("fresh", "one", filepath.Join(t.TempDir(), "new"))
	n.waitForApp("fresh")
	serving := n.waitForApp("store")
	n.awaitOutput("kubectl get pods -l app=client -o json", "s.sock does not exist")
	listener, err := net.Listen("unix", socket)
	testkit.Must(t, err)
	defer func() { _ = listener.Close() }()
	client := n.waitForApp("client")

	disktest.Unmount(t, point)
	testkit.Must(t, os.Rename(socket, socket+".away"))
	write("store", "two", point)
	n.waitForFileProblem(health.ManifestNotApplied, "store.yaml", "would wait for a disk", "is not mounted")
	n.waitForFileProblem(health.WouldNotRestart, "", "s.sock does not exist")
	if got := n.waitForApp("store") + n.waitForApp("client"); got != serving+client {
		t.Errorf("the containers have changed: got %s, want %s", got, serving+client)
	}
	disktest.Mount(t, device, point, "ext4")
	n.waitForApp("store", "Value:two")
}
