package provisioner

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A releaseCost is what it takes to offer a released disk again.
type releaseCost struct {
	took podlife.Series
	// These are means. The CPU includes the API server's periodic work during a release.
	apiServerCPU time.Duration
	bytes        int
}

// measureReleases releases disks of a node one after the other, so that they share no list. The controller manager
// must be stopped.
func (c *cluster) measureReleases(n *node, count int, isUpstream bool) {
	apiServerCPU := func() time.Duration {
		usage, err := procfs.ReadUsage(c.PID(controlplane.APIServer))
		testkit.Must(c.b, err)
		return usage.CPU
	}
	before := apiServerCPU()
	for _, pv := range n.pvs[len(n.pvs)-count:] {
		n.release.took = append(n.release.took, n.timeRelease(pv))
	}
	n.release.apiServerCPU = (apiServerCPU() - before) / time.Duration(count)

	// The proxy that counts bytes would add to the time, so it gets a provisioner of its own.
	meter := apimeter.New()
	config, err := c.Config(c.Kubeconfig())
	testkit.Must(c.b, err)
	metered := c.startNodeWith(meter.Kubeconfig(c.b, config), n.name+"-metered", count, isUpstream)
	meter.Take()
	for _, pv := range metered.pvs {
		metered.timeRelease(pv)
	}
	n.release.bytes = meter.Take().Bytes / count
}

// timeRelease binds and releases a PV in place of the controller manager, and returns the time from the release
// until the disk has a new PV.
func (n *node) timeRelease(old *v1.PersistentVolume) time.Duration {
	patch := func(patch string, subresources ...string) {
		_, err := n.api.CoreV1().PersistentVolumes().Patch(n.b.Context(), old.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, subresources...)
		testkit.Must(n.b, err)
	}
	patch(fmt.Sprintf(`{"spec":{"claimRef":{"kind":"PersistentVolumeClaim","namespace":"default","name":%q,"uid":%q}}}`, old.Name, "claim-"+old.UID))
	patch(`{"status":{"phase":"Bound"}}`, "status")
	time.Sleep(time.Second) // The provisioner's work for a new claim must not count.

	began := time.Now()
	patch(`{"status":{"phase":"Released"}}`, "status")
	n.await(func(_ watch.EventType, pv *v1.PersistentVolume) bool {
		return pv.UID == old.UID && pv.DeletionTimestamp != nil
	})
	patch(`{"metadata":{"finalizers":null}}`)
	n.await(func(_ watch.EventType, pv *v1.PersistentVolume) bool { return pv.Name == old.Name && pv.UID != old.UID })
	return time.Since(began)
}
