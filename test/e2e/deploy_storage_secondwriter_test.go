//go:build full

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const sharesData = poddata.SharingAnnotation + `: "true"`

// awaitWriters waits until an application has some ready pods, whose spec has the texts, and all its other pods wait for data.
func awaitWriters(n *node, app string, want int, texts ...string) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s has %d writers", app, want), func() error {
		pods := n.podsOfApp(app)
		ready := 0
		for _, pod := range pods {
			status := append(pod.Status.ContainerStatuses, v1.ContainerStatus{})[0]
			switch waiting := status.State.Waiting; {
			case waiting != nil && waiting.Reason == reason.DataInUse:
			case status.Ready && containsAll(pod.Spec.String(), texts...) == nil:
				ready++
			default:
				return fmt.Errorf("pod %s has %+v", pod.Name, status)
			}
		}
		if ready != want || len(pods) == 0 {
			return fmt.Errorf("%d of %d pods are ready", ready, len(pods))
		}
		return nil
	})
}

func wantNoOverlap(n *node, dirs ...string) {
	n.t.Helper()
	for _, dir := range dirs {
		if _, err := os.Stat(dir + "/overlap"); err == nil {
			n.t.Fatalf("two pods had %s at the same time", dir)
		}
	}
}

// inRevision changes the arguments of a lockingDatabase, which its script ignores.
func inRevision(doc string, number int) string {
	return strings.Replace(doc, `done"]`, fmt.Sprintf(`done", revision-%d]`, number), 1)
}

// TestRolloutsWithOneWriter edits workloads whose controllers would retain the old pod until a new pod is ready.
func TestRolloutsWithOneWriter(t *testing.T) {
	t.Parallel()
	replicas, set, file, chart := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	n := startNode(t)
	n.importBusybox()

	for revision := range 3 {
		n.write("replicas.yaml", inRevision(lockingDatabase("replicas", replicas, "replicas: 2"), revision))
		n.write("set.yaml", strings.Replace(inRevision(lockingDatabase("set", set, "replicas: 2"), revision), "Deployment", "StatefulSet", 1))
		n.write("file.yaml", inRevision(lockingDatabase("file", file, "strategy: {type: RollingUpdate}"), revision))
		// The annotation of a HelmChart does not cover a single replica.
		n.write("chart.yaml", annotated(n.inlineChart("chart", inRevision(lockingDatabase("chart", chart, "strategy: {type: RollingUpdate}"), revision)), sharesData))
		for _, app := range []string{"replicas", "set", "file", "chart"} {
			awaitWriters(n, app, 1, fmt.Sprint("revision-", revision))
		}
	}
	wantNoOverlap(n, replicas, set, file, chart)

	n.awaitProblem(health.DataInUse, "replicas")
	n.awaitProblem(health.DataInUse, "set")
	n.holdfast("wait")
	n.wantOutput(n.exits(4, "wait", "replicas"), string(health.DataInUse))
	if report := n.report(); len(report.Problems) > 0 || health.Has(report.Warnings, health.RolloutSharesData) {
		t.Errorf("got the errors %v and the warnings %v", report.Problems, report.Warnings)
	}
}

// TestSharedClaim runs the writers that the node does not stop: the workloads of one chart, and replicas on ReadWriteMany.
func TestSharedClaim(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	claim := func(name string) string {
		return "---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: " + name + "}, spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Mi} } } }\n"
	}
	server := func(name, claim, spec string) string {
		return demoWorkload("Deployment", name, spec, demoImage, "serve", mountsData, "volumes: [{name: data, persistentVolumeClaim: {claimName: "+claim+"}}]")
	}
	n.write("shop.yaml", n.inlineChart("shop", claim("uploads")+server("api", "uploads", "")+server("worker", "uploads", "")))
	n.write("db.yaml", server("db", "many", "replicas: 3")+claim("many"))
	awaitWriters(n, "api", 1)
	awaitWriters(n, "worker", 1)
	awaitWriters(n, "db", 3)

	n.wantOutput(n.holdfast("check", n.root+"/manifests"), "all replicas would write claim default/many")
	n.wantOutput(n.awaitProblem(health.RolloutSharesData, "db").Message, "claim default/many")
	n.write("db.yaml", annotated(server("db", "many", "replicas: 3"), sharesData)+claim("many"))
	n.eventually("no warning is left", func() error {
		if warnings := n.report().Warnings; health.Has(warnings, health.RolloutSharesData) {
			return fmt.Errorf("got %v", warnings)
		}
		return nil
	})
}

// TestCopyWaits checks that the original keeps its reservation, and that each remedy ends the wait.
func TestCopyWaits(t *testing.T) {
	t.Parallel()
	dir, own := t.TempDir(), t.TempDir()
	n := newIsolatedHost(t).startNode(t)
	n.importBusybox()
	n.write("original.yaml", lockingDatabase("original", dir, ""))
	n.waitForApp("original")
	n.write("copy.yaml", lockingDatabase("copy", dir, ""))
	n.wantOutput(n.holdfast("check", n.root+"/manifests"), "only one of them would start")

	for _, disturb := range []func(){
		func() {},
		func() { n.holdfast("restart", "original") },
		func() { n.holdfast("stop", "original"); n.reboot(); n.up(); n.holdfast("start", "original") },
	} {
		disturb()
		awaitWriters(n, "copy", 0)
		awaitWriters(n, "original", 1)
		n.wantOutput(n.awaitProblem(health.DataInUse, "copy").Message, "Deployment default/original")
	}
	wantNoOverlap(n, dir)
	n.wantOutput(n.exits(4, "wait", "copy"), "copy is Failed", "default/original", string(health.DataInUse))

	// The remedy is no move of the copy's data, because it has none.
	n.write("copy.yaml", lockingDatabase("copy", own, ""))
	awaitWriters(n, "copy", 1, own)

	n.write("copy.yaml", annotated(lockingDatabase("copy", dir, ""), sharesData))
	awaitWriters(n, "copy", 1, dir)
	n.awaitEnd(health.DataInUse, "copy")
}

// TestHandover gives the data of a Deployment that remains to another Deployment, with another command.
func TestHandover(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	n.importBusybox()
	n.write("db.yaml", lockingDatabase("first", dir, ""))
	n.waitForApp("first")

	second := inRevision(lockingDatabase("second", dir, ""), 2)
	handOver(n, dir, "second", func() { n.write("db.yaml", second+lockingDatabase("first", dir, "replicas: 0")) })

	// The rolling update of this pod cannot finish before the third has started.
	neverReady := demoWorkload("Deployment", "second", "", demoImage, "serve", "readinessProbe: {tcpSocket: {port: 1}}", "")
	handOver(n, dir, "third", func() { n.write("db.yaml", inRevision(lockingDatabase("third", dir, ""), 3)+neverReady) })
}

// TestRolloutAfterInterruptedScaling starts from what upstream's controller leaves if a Deployment is scaled down while
// a rollout's new ReplicaSet already has the smaller size. That controller alone would never roll out again.
func TestRolloutAfterInterruptedScaling(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("web.yaml", demoWorkload("Deployment", "web", "", demoImage, "serve", mountsData, hostData(t.TempDir())))
	n.waitForApp("web")

	n.kubectl("annotate", "--overwrite", "replicaset", "--all", "deployment.kubernetes.io/desired-replicas=2")
	n.kubectl("rollout", "restart", "deployment/web")
	n.kubectl("rollout", "status", "deployment/web", "--timeout="+waitTimeout.String())
}
