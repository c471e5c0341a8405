//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestMoveOfADirectory moves the host directory of an application, first by the remedy and then with mv.
func TestMoveOfADirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, second, third := dir+"/first", dir+"/second", dir+"/third"
	n := startNode(t)
	write := func(dir string) {
		n.write("db.yaml", atOnce(demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(dir))))
	}
	testkit.WriteFile(t, first+"/note", "precious")
	write(first)
	n.waitForApp("db")

	write(second)
	n.awaitState("db", "Held", "empty hostPath "+second+" at /data, while its data is in hostPath "+first)
	n.copyData("db")
	n.waitForApp("db", second)
	n.awaitNote("default", "db")
	n.wantNothingLeftBehind("db")
	n.demo("deployment/db", "write", "/data/later", "newer")
	n.fails("holdfast rollback db", `"later" missing or different`)

	// While the typo is held, the applied revision must not start on the directory that is gone.
	n.holdfast("stop", "db")
	testkit.Must(t, os.Rename(second, third))
	write(dir + "/typo")
	n.fails("holdfast start db", "db is not started")
	n.awaitState("db", "Held", "hostPath "+second+" no longer exists")
	n.fails("holdfast restart db", "its data has been moved")
	write(third)
	n.waitForApp("db", third)
	n.awaitNote("default", "db")
	if _, err := os.Stat(second); err == nil {
		t.Error("a pod has started on the former directory")
	}

	// The owner gives the data up: first with an edit, and then without one.
	write(dir + "/fresh")
	n.awaitState("db", "Held", "empty hostPath")
	const command = "holdfast start db --without-data"
	n.wantOutput(string(n.awaitProblem(health.ManifestNotApplied, "db").Hint), `"`+command+`"`)
	n.mustShell(command)
	n.waitForApp("db", dir+"/fresh")
	n.wantNothingLeftBehind("db")

	n.demo("deployment/db", "write", "/data/note", "precious")
	n.holdfast("stop", "db")
	testkit.Must(t, os.RemoveAll(dir+"/fresh"))
	n.fails("holdfast start db", "db is not started")
	n.awaitState("db", "Held", "since the stop")
	n.mustShell(command)
	n.waitForApp("db")
}

// TestMoveWhileDown moves a directory while the node is down. No pod may start on the former path, which would create it.
func TestMoveWhileDown(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	write := func(path string) {
		n.write("db.yaml", atOnce(demoWorkload("StatefulSet", "db", "", demoImage, "serve", mountsData, hostData(dir+path))))
	}
	testkit.WriteFile(t, dir+"/first/note", "precious")
	write("/first")
	n.running("db-0")

	n.holdfast("down")
	testkit.Must(t, os.Rename(dir+"/first", dir+"/second"))
	write("/second")
	n.up()
	n.awaitOutput("kubectl exec db-0 -- /demo cat /data/note", "precious")

	// This time, the owner edits the file only afterwards.
	n.holdfast("down")
	testkit.Must(t, os.Rename(dir+"/second", dir+"/third"))
	n.up()
	n.awaitState("db", "Held", "hostPath "+dir+"/second no longer exists")
	write("/third")
	n.awaitOutput("kubectl exec db-0 -- /demo cat /data/note", "precious")

	if got := glob(t, dir+"/*"); len(got) != 1 {
		t.Errorf("got the directories %q, want only the last", got)
	}
}

// TestChartGrowsItsClaims follows the remedy for a larger claim template.
func TestChartGrowsItsClaims(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	write := func(size string) {
		set := demoWorkload("StatefulSet", "db", strings.Replace(claimedData, "1Mi", size, 1), demoImage, "serve", mountsData, "")
		n.write("db.yaml", atOnce(n.inlineChart("db", set)))
	}
	write("1Mi")
	n.running("db-0")
	n.awaitState("db", "Good", "")
	before := n.pod("db-0").UID

	write("2Mi")
	n.awaitState("db", "Held", "claim template")
	n.repair(health.ManifestNotApplied, "db")
	n.awaitOutput("kubectl get statefulset db -o yaml", "storage: 2Mi")
	n.awaitOutput("kubectl get pvc data-db-0 -o jsonpath={.status.capacity.storage}", "2Mi")
	if n.pod("db-0").UID != before {
		t.Error("the remedy has replaced the pod")
	}
}

// TestMoveOnAFullNode renames a StatefulSet while another pod waits for its memory, and restarts the node midway.
func TestMoveOnAFullNode(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	allocatable := resource.MustParse(n.kubectl("get", "node", n.name, "-o", "jsonpath={.status.allocatable.memory}"))
	requests := fmt.Sprintf("resources: {requests: {memory: %dMi}}", allocatable.Value()*2/5>>20)
	write := func(name string) {
		n.write("db.yaml", atOnce(demoWorkload("StatefulSet", name, "replicas: 2, "+claimedData, demoImage, "serve", mountsData+", "+requests, "")))
	}
	write("db")
	for _, pod := range []string{"db-0", "db-1"} {
		n.running(pod)
		n.demo(pod, "write", "/data/note", "precious")
	}
	n.write("extra.yaml", demoWorkload("Deployment", "extra", "", demoImage, "serve", requests, ""))
	n.awaitProblem(health.PodUnschedulable, "extra")

	write("pg")
	n.awaitState("db", "Held", "empty claim")
	remedy := n.moveCommand("pg")
	n.wantOutput(n.holdfast("stop", "db"), "this stop frees none")
	n.stopAgent()
	n.up()
	n.mustShell(remedy)
	for _, pod := range []string{"pg-0", "pg-1"} {
		n.running(pod)
		n.readsNote(pod, "precious")
	}

	n.holdfast("stop", "db") // No edit is held, so this frees the memory.
	n.waitForApp("extra")
}

// TestMoveOfAClaim moves an application to another namespace, and reverts that.
func TestMoveOfAClaim(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	original := atOnce(demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, mountsClaim("db"))) + claimOf("db", "4Mi")
	n.write("db.yaml", original)
	n.waitForApp("db")
	n.demo("deployment/db", "write", "/data/note", "precious")

	n.write("db.yaml", strings.Replace(original, "persistentVolumeClaim: {claimName: db}", "emptyDir: {}", 1))
	n.awaitState("db", "Held", `temporary volume "data"`)

	n.write("db.yaml", strings.ReplaceAll(original, "name: db", "name: db, namespace: home")+"---\n{apiVersion: v1, kind: Namespace, metadata: {name: home}}\n")
	n.awaitState("db", "Held", "empty claim home/db")
	n.copyData("db")
	n.awaitNote("home", "db")
	n.wantNothingLeftBehind("db")

	// The revert is a move too.
	n.kubectl("-n", "home", "exec", "deployment/db", "--", "/demo", "write", "/data/later", "newer")
	n.write("db.yaml", original)
	n.awaitState("db", "Held", "while its data is in claim home/db")
	n.copyData("db")
	n.awaitOutput("kubectl -n default exec deployment/db -- /demo cat /data/later", "newer")
	n.wantNothingLeftBehind("db")
}

// TestRestoreRetainsPause restores the data of paused applications whose next version waits in their files.
func TestRestoreRetainsPause(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	write := func(version string) {
		app := func(name string) string {
			container := fmt.Sprintf("%s, env: [{name: V, value: %s}]", mountsData, version)
			return demoWorkload("Deployment", name, "", demoImage, "serve", container, mountsClaim(name)) + claimOf(name, "4Mi")
		}
		n.write("plain.yaml", app("plain"))
		n.write("chart.yaml", n.inlineChart("chart", app("chart")))
	}
	names := []string{"plain", "chart"}
	write("applied")
	for _, name := range names {
		n.waitForApp(name)
		n.demo("deployment/"+name, "write", "/data/note", "precious")
	}
	backup := filepath.Join(t.TempDir(), "backup.tar.zst")
	n.holdfast("backup", "--volumes", backup)
	for _, name := range names {
		n.holdfast("pause", name)
		n.demo("deployment/"+name, "write", "/data/note", "damaged")
	}
	write("waiting")

	for _, name := range names {
		n.wantOutput(n.mustShell("holdfast restore --overwrite --application "+name+" "+backup+" 2>&1"), "was paused")
		n.awaitNote("default", name)
		n.waitForApp(name, "Value:applied")
		n.awaitState(name, "Paused", "")

		n.holdfast("resume", name)
		n.waitForApp(name, "Value:waiting")
	}

	n.subtest("a stopped workload", func(*testing.T) {
		n.write("pair.yaml", withoutTrial(demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, mountsClaim("db"))+
			claimOf("db", "4Mi")+demoWorkload("Deployment", "web", "", demoImage, "serve", "", "")))
		n.holdfast("wait", "pair")
		n.demo("deployment/db", "write", "/data/note", "precious")
		later := filepath.Join(t.TempDir(), "later.tar.zst")
		n.holdfast("backup", "--volumes", later)
		n.demo("deployment/db", "write", "/data/note", "damaged")
		n.holdfast("stop", "pair/web")

		n.wantOutput(n.mustShell("holdfast restore --overwrite --application pair "+later+" 2>&1"), "Deployment default/web was stopped")
		n.awaitNote("default", "db")
		n.prints("chart db plain", "get", "deployments", "-o", "jsonpath={.items[*].metadata.name}")
		n.holdfast("start", "pair")
		n.waitForApp("web")
	})
}
