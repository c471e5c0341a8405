//go:build full

package scale

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestHundredNodes checks that the cost of a node does not grow with the volumes of other nodes, and
// that all nodes recover from a restart of the API server.
func TestHundredNodes(t *testing.T) {
	const (
		nodes     = 100
		few, many = 1500, 15000
		// A kubelet without pods watches its Node and its pods, and a provisioner its volumes and
		// the StorageClasses.
		nodeWatches = 4 * nodes
	)
	c := startCluster(t)
	c.Stop(controlplane.ControllerManager, controlplane.Scheduler) // they would only compete for the CPU
	c.addForeignPVs(0, few)

	meter, addons := apimeter.New(), apimeter.New()
	pids := map[string]int{} // of one process of each program
	var dirs []string
	for i := range nodes {
		name := fmt.Sprint("node-", i)
		dirs = append(dirs, t.TempDir())
		disktest.Tmpfs(t, filepath.Join(dirs[i], "first"))
		pids["kubelet"] = c.startKubelet(meter, name)
		pids["provisioner"] = c.startProvisioner(meter, name, dirs[i])
	}
	pids["node cleanup"] = c.startNodeCleanup(addons)
	pids["metrics server"] = c.startMetricsServer(addons)
	c.awaitLeases(nodes, time.Time{})
	c.awaitOffers(nodes)
	c.awaitWatches(meter, nodeWatches)
	t.Logf("start: %v", meter.Take())
	before := logMemory(t, few, pids)

	c.addForeignPVs(few, many)
	growth := meter.Take()
	t.Logf("%d more PersistentVolumes: %v", many-few, growth)

	c.Kill(controlplane.APIServer)
	c.Resume(controlplane.APIServer)
	c.awaitLeases(nodes, time.Now())
	c.awaitWatches(meter, nodeWatches)
	restart := meter.Take()
	t.Logf("restart of the API server: %v", restart)

	// Reading the other nodes' volumes would take megabytes for each node.
	for _, usage := range []apimeter.Usage{growth, restart} {
		allowed := int(100_000 * (usage.Elapsed.Minutes() + 1))
		if perNode := usage.Bytes / nodes; perNode > allowed {
			t.Errorf("a node received %d bytes in %v, want at most %d", perNode, usage.Elapsed, allowed)
		}
	}

	// An offer makes the measured provisioner scan all volumes.
	disktest.Tmpfs(t, filepath.Join(dirs[nodes-1], "second"))
	c.awaitOffers(nodes + 1)
	t.Logf("one more disk: %v", meter.Take())
	after := logMemory(t, many, pids)
	if grown := after["provisioner"] - before["provisioner"]; grown > 10<<20 {
		t.Errorf("a provisioner's memory grew by %d MiB with the volumes of other nodes", grown>>20)
	}
}

// TestNodeCleanupMemory measures the one program that watches every volume of a cluster. All volumes
// are bound and of its class, which is when it caches the most.
func TestNodeCleanupMemory(t *testing.T) {
	const pvs, limit = 15000, 40 << 20
	c := startCluster(t)
	c.Stop(controlplane.ControllerManager, controlplane.Scheduler)
	c.addBoundPVs(pvs)
	meter := apimeter.New()
	pids := map[string]int{"node cleanup": c.startNodeCleanup(meter)}
	check := func(when string) {
		c.awaitWatches(meter, 2)
		c.await("the end of the lists", func() error { return atLeast(int(meter.Silence().Seconds()), 5) })
		t.Logf("%s: %v", when, meter.Take())
		if used := logMemory(t, pvs, pids)["node cleanup"]; used > limit {
			t.Errorf("%s: %d MiB, want at most %d", when, used>>20, limit>>20)
		}
	}
	check("after the start")

	meter.Inject(apimeter.Expire())
	c.await("the end of the watches", meter.EndWatches)
	check("after a second list")
}

// addBoundPVs creates bound volumes of node cleanup's class, and a Node for every 30 of them.
func (c *cluster) addBoundPVs(count int) {
	c.t.Helper()
	const perNode = 30
	c.each(0, count/perNode, func(ctx context.Context, i int) error {
		name := fmt.Sprint("node-", i)
		node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{v1.LabelHostname: name}}}
		_, err := c.admin.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{})
		return err
	})

	volumes := c.admin.CoreV1().PersistentVolumes()
	c.each(0, count, func(ctx context.Context, i int) error {
		pv := localPV(fmt.Sprint("local-pv-", i), fmt.Sprint("node-", i/perNode), fmt.Sprint("/mnt/disks/", i))
		pv.Spec.StorageClassName = class
		pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "default", Name: fmt.Sprint("data-database-", i), UID: uuid.NewUUID()}
		pv, err := volumes.Create(ctx, pv, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		pv.Status.Phase = v1.VolumeBound
		_, err = volumes.UpdateStatus(ctx, pv, metav1.UpdateOptions{})
		return err
	})
}

// logMemory logs and returns the anonymous memory of processes, in bytes.
func logMemory(t *testing.T, pvs int, pids map[string]int) map[string]int64 {
	memory := map[string]int64{}
	for program, pid := range pids {
		usage, err := procfs.ReadUsage(pid)
		testkit.Must(t, err)
		memory[program] = usage.Anon
		t.Logf("%s with %d PersistentVolumes: %.1f MiB", program, pvs, float64(usage.Anon)/(1<<20))
	}
	return memory
}
