//go:build full

package deploy

import (
	"context"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testNodeCleanup(c *cluster) {
	const deployment = "deployment/local-volume-node-cleanup-controller"
	on := func(host, name, class string) *v1.PersistentVolume {
		return localVolume(name, class, host, "/mnt/"+name, "local-volume-provisioner-"+host)
	}

	c.step("only the image changes", func(c *cluster) {
		_, err := c.Admin.CoreV1().Nodes().Create(c.t.Context(), &v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n2.example.com", Labels: map[string]string{v1.LabelHostname: "n2"}},
		}, metav1.CreateOptions{})
		testkit.Must(c.t, err)
		doomed := []*v1.PersistentVolume{
			c.createVolume(on("n2", "unused", "ephemeral"), v1.VolumeAvailable),
			c.createVolume(on("n2", "used", "ephemeral"), v1.VolumeBound),
		}
		retained, zonal := on("n2", "retained", "ephemeral"), on("z1", "zonal", "ephemeral")
		retained.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
		zonal.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Key = v1.LabelTopologyZone
		spared := []*v1.PersistentVolume{
			c.createVolume(retained, v1.VolumeReleased),
			c.createVolume(zonal, v1.VolumeAvailable),
			c.createVolume(on("n2", "other-class", "durable"), v1.VolumeAvailable),
			c.createVolume(on(c.Name, "other-node", "ephemeral"), v1.VolumeAvailable),
		}
		c.createVolume(on("n3", "long-gone", "ephemeral"), v1.VolumeAvailable)

		c.pipe(testdata(c.t, "upstream/node-cleanup.yaml"), "kubectl apply -f -")
		c.run("kubectl set image "+deployment, "*="+image(nodeCleanup))
		c.gone(volumesPath + "long-gone")
		c.kept(doomed...)

		c.run("kubectl delete node n2.example.com")
		c.gone(volumesPath + "unused")
		c.gone(claimsPath + "used")
		c.gone(volumesPath + "used")
		c.kept(spared...)
		c.serves("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=used", "ReferencedNodeDeleted")
		c.rolledOut(deployment)
		pod := "/api/v1/namespaces/default/pods/" +
			c.run("kubectl get pods --selector=app=local-volume-node-cleanup --field-selector=status.phase=Running --output=jsonpath={.items[0].metadata.name}")
		c.serves(pod+"/log", `leader election is off.*leases\.coordination\.k8s\.io`)
		c.serves(pod+":8080/proxy/metrics", `(?s)local_volume_node_cleanup_persistentvolume_delete_total{phase="Available"} 2\n.*claim_delete_total 1\n.*rest_client_requests_total`)
	})

	c.step("the base is applied over upstream's", func(c *cluster) {
		directory := localVolume("directory", "local-disks", "n2", "/mnt/directory", dirpool.Provisioner)
		directory.Finalizers = []string{volume.PVDeletionProtectionFinalizer}
		c.createVolume(directory, v1.VolumeReleased)
		c.run("kubectl apply --kustomize", bases+"node-cleanup")
		c.gone(volumesPath + "directory")
	})

	const install = "helm upgrade --install cleanup " + charts + nodeCleanup +
		" --set=fullnameOverride=cleanup,storageClassNames={spot},stalePVDiscoveryInterval=500ms"
	c.step("the chart in a dry run", func(c *cluster) {
		pv := c.createVolume(on("n2", "first", "spot"), v1.VolumeAvailable)
		c.run(install + ",dryRun=true")
		c.rolledOut("deployment/cleanup")
		c.prints("kubectl logs deployment/cleanup", "would delete volume.*first")
		c.kept(pv)
	})
	c.step("another replica takes over", func(c *cluster) {
		c.run(install + ",replicas=2")
		c.gone(volumesPath + "first")
		leader := c.awaitLeader("")
		c.run("kubectl delete pod", leader)
		c.awaitLeader(leader)
		_, err := c.Admin.CoreV1().PersistentVolumes().Create(c.t.Context(), on("n2", "second", "spot"), metav1.CreateOptions{})
		testkit.Must(c.t, err)
		c.gone(volumesPath + "second")
	})
}

// awaitLeader returns the pod that holds the Lease, once that is not the former one.
func (c *cluster) awaitLeader(former string) (pod string) {
	c.t.Helper()
	c.Eventually("a new leader is elected", func(ctx context.Context) (bool, error) {
		lease, err := c.Admin.CoordinationV1().Leases(metav1.NamespaceDefault).Get(ctx, "cleanup", metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		pod, _, _ = strings.Cut(*lease.Spec.HolderIdentity, "_")
		return pod != "" && pod != former, nil
	})
	return pod
}
