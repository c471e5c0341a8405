//go:build full

package deploy

import (
	"bytes"
	"context"
	"fmt"
	"hash/fnv"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

const (
	diskBytes = 16 << 20
	secret    = "a tenant's data!"
)

// disks is the parent of the discovery directories of the classes "mounts" and "devices". An entry
// is named CLASS/NAME.
type disks string

func newDisks(t *testing.T) disks {
	testenv.Need(t, "root")
	// The runtime leaves this mount point behind when a pod has the host's /dev.
	if _, err := os.Stat(v1.TerminationMessagePathDefault); os.IsNotExist(err) {
		t.Cleanup(func() { testkit.Must(t, os.RemoveAll(v1.TerminationMessagePathDefault)) })
	}
	d := disks(t.TempDir())
	devices := map[string]string{}
	for _, entry := range []string{"devices/released", "devices/available", "spare"} {
		devices[entry] = testenv.LoopDevice(t, diskBytes)
	}
	d.mount(t, "")
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(string(d), unix.MNT_DETACH)) })
	testkit.Must(t, unix.Mount("", string(d), "", unix.MS_SHARED, "")) // so that later mounts reach the pod
	testkit.Must(t, os.Mkdir(d.path("devices"), 0o755))
	for entry, device := range devices {
		testkit.Must(t, os.Symlink(device, d.path(entry)))
	}
	return d
}

func (d disks) path(entry string) string { return filepath.Join(string(d), entry) }

func (d disks) mount(t *testing.T, entry string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(d.path(entry), 0o755))
	testkit.Must(t, unix.Mount("disk", d.path(entry), "tmpfs", 0, fmt.Sprintf("size=%d", diskBytes)))
}

// dataFile is where a tenant keeps its secret.
func dataFile(pv *v1.PersistentVolume) string {
	if pv.Spec.StorageClassName != "mounts" {
		return pv.Spec.Local.Path
	}
	return filepath.Join(pv.Spec.Local.Path, "data")
}

func (c *cluster) holdsSecret(pv *v1.PersistentVolume) bool {
	c.t.Helper()
	data, err := os.ReadFile(dataFile(pv))
	if !os.IsNotExist(err) {
		testkit.Must(c.t, err)
	}
	return bytes.Contains(data, []byte(secret))
}

// upstreamVolume returns the volume that upstream creates for an entry. It shares no code with the
// provisioner.
func (c *cluster) upstreamVolume(d disks, entry string) *v1.PersistentVolume {
	c.t.Helper()
	node, err := c.Admin.CoreV1().Nodes().Get(c.t.Context(), c.Name, metav1.GetOptions{})
	testkit.Must(c.t, err)
	class, hash := filepath.Dir(entry), fnv.New32a()
	fmt.Fprint(hash, filepath.Base(entry)+c.Name+class)
	pv := localVolume(fmt.Sprintf("local-pv-%x", hash.Sum32()), class, c.Name, d.path(entry), "local-volume-provisioner-"+c.Name+"-"+string(node.UID))
	pv.Spec.VolumeMode = new(v1.PersistentVolumeFilesystem)
	if class == "devices" {
		pv.Spec.VolumeMode = new(v1.PersistentVolumeBlock)
	}
	return pv
}

// offered waits for a new, clean volume that is like pv without its claim.
func (c *cluster) offered(pv *v1.PersistentVolume) *v1.PersistentVolume {
	c.t.Helper()
	got := c.awaitVolume(pv.Name, "is offered", func(now *v1.PersistentVolume) bool {
		return now.UID != pv.UID && now.Status.Phase == v1.VolumeAvailable
	})
	want := pv.Spec
	want.ClaimRef = nil
	if diff := cmp.Diff(want, got.Spec); diff != "" {
		c.t.Errorf("volume %s (-upstream's +Holdfast's):\n%s", pv.Name, diff)
	}
	if c.holdsSecret(got) {
		c.t.Errorf("%s is offered with the last tenant's data", pv.Spec.Local.Path)
	}
	return got
}

// tenant starts a pod that has a claim at /volume.
func (c *cluster) tenant(name, claim string) {
	c.t.Helper()
	pod := joined.Pod(name)
	pod.Spec.Volumes = []v1.Volume{{Name: "volume", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}
	pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "volume", MountPath: "/volume"}}
	c.Run(pod)
}

func testProvisioner(c *cluster, d disks) {
	const daemonSet = "daemonset/local-static-provisioner"
	c.pipe(testdata(c.t, "upstream/provisioner.yaml", "${DISKS}", string(d)), "kubectl apply -f -")
	leftBehind := func(entry string, phase v1.PersistentVolumePhase, policy v1.PersistentVolumeReclaimPolicy) *v1.PersistentVolume {
		pv := c.upstreamVolume(d, entry)
		pv.Spec.PersistentVolumeReclaimPolicy = policy
		if pv.Spec.StorageClassName == "mounts" {
			d.mount(c.t, entry)
		}
		if phase != v1.VolumeAvailable {
			testkit.Must(c.t, os.WriteFile(dataFile(pv), bytes.Repeat([]byte(secret), diskBytes/len(secret)/2), 0o644))
		}
		return c.createVolume(pv, phase)
	}
	var (
		available       = leftBehind("mounts/available", v1.VolumeAvailable, "Delete")
		bound           = leftBehind("mounts/bound", v1.VolumeBound, "Delete")
		terminating     = leftBehind("mounts/terminating", v1.VolumeBound, "Delete")
		released        = leftBehind("mounts/released", v1.VolumeReleased, "Delete")
		retained        = leftBehind("mounts/retained", v1.VolumeReleased, "Retain")
		failed          = leftBehind("mounts/failed", v1.VolumeFailed, "Recycle")
		availableDevice = leftBehind("devices/available", v1.VolumeAvailable, "Delete")
		releasedDevice  = leftBehind("devices/released", v1.VolumeReleased, "Delete")
	)
	c.run("kubectl delete --wait=false persistentvolume", terminating.Name)
	c.tenant("database", bound.Name)
	untouched := func(c *cluster) {
		c.kept(available, availableDevice, bound, retained, failed)
		for _, pv := range []*v1.PersistentVolume{bound, terminating, retained, failed} {
			if !c.holdsSecret(pv) {
				c.t.Errorf("%s has lost its data", pv.Spec.Local.Path)
			}
		}
	}

	c.step("only the image changes", func(c *cluster) {
		c.run("kubectl set env "+daemonSet, "JOB_CONTAINER_IMAGE="+image(provisioner))
		c.run("kubectl set image "+daemonSet, "provisioner="+image(provisioner))
		c.rolledOut(daemonSet)
		c.offered(released)
	})
	c.step("a Job cleans a device", func(c *cluster) {
		c.offered(releasedDevice)
		c.serves("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=cleanup-"+releasedDevice.Name, "SuccessfulCreate")
		c.gone("/apis/batch/v1/namespaces/default/jobs/cleanup-" + releasedDevice.Name)
	})
	c.step("a new mount is offered", func(c *cluster) {
		d.mount(c.t, "mounts/new")
		c.offered(c.upstreamVolume(d, "mounts/new"))
		c.prints("kubectl exec "+daemonSet+" -- /local-provisioner status", "mounts/new")
	})
	c.step("volumes in other phases are untouched", untouched)
	c.step("the scripts and tools of the image work", func(c *cluster) {
		device, err := os.Readlink(d.path("spare"))
		testkit.Must(c.t, err)
		c.run("kubectl exec "+daemonSet+" -- env LOCAL_PV_BLKDEVICE="+device+" LOCAL_PV_FILESYSTEM=/tmp /bin/bash -exc", `
			for script in quick_reset blkdiscard dd_zero shred; do
				mkfs.ext4 -qF $LOCAL_PV_BLKDEVICE
				wipefs $LOCAL_PV_BLKDEVICE | grep ext4
				/scripts/$script.sh
				test -z "$(wipefs $LOCAL_PV_BLKDEVICE)"
			done
			truncate --size=300M /tmp/xfs
			mkfs -t xfs -q /tmp/xfs
			/scripts/fsclean.sh
			test ! -e /tmp/xfs`)
	})

	c.step("the chart takes over", func(c *cluster) {
		c.pipe(testdata(c.t, "takeover.yaml", "${DISKS}", string(d)),
			"helm install local-static-provisioner "+charts+"local-static-provisioner --values=- "+takeoverFlags)
		c.rolledOut(daemonSet)
		c.serves(volumesPath+bound.Name, `holdfast\.dev/`) // its identity, now that the role allows it
		untouched(c)

		c.run("kubectl delete pod/database persistentvolumeclaim/" + bound.Name)
		c.offered(bound)
	})
	c.step("a directory volume is made on demand", func(c *cluster) {
		c.createClaim("scratch", "directories", "")
		c.tenant("builder", "scratch")
		name := c.run("kubectl get persistentvolumeclaim/scratch --output=jsonpath={.spec.volumeName}")
		c.run("kubectl patch persistentvolumeclaim/scratch --patch", `{"spec":{"resources":{"requests":{"storage":"2Mi"}}}}`)
		c.serves(claimsPath+"scratch", `"capacity":{"storage":"2Mi"}`)
		c.run("kubectl delete pod/builder persistentvolumeclaim/scratch")
		c.gone(volumesPath + name)
	})
	c.step("a read-only root and a non-root user", func(c *cluster) {
		// As values.yaml says, the records that root kept in the discovery directory change hands.
		if out, err := exec.CommandContext(c.t.Context(), "chown", "-R", "1000", d.path("mounts/.holdfast")).CombinedOutput(); err != nil {
			c.t.Fatalf("chown: %v: %s", err, out)
		}
		c.run("helm upgrade local-static-provisioner "+charts+"local-static-provisioner --reuse-values --set-json",
			`privileged=false,securityContext={"readOnlyRootFilesystem":true,"runAsUser":1000},classes=[{"name":"mounts","hostDir":"`+
				d.path("mounts")+`","storageClass":true}],directoryClasses=[]`)
		c.rolledOut(daemonSet)
		d.mount(c.t, "mounts/unprivileged")
		c.prints("kubectl exec "+daemonSet+" -c provisioner -- /local-provisioner status", "mounts/unprivileged")
	})
	c.step("a disk is recycled under the base", func(c *cluster) {
		c.run("helm uninstall local-static-provisioner")
		testProvisionerBase(c, d)
	})
}

func testProvisionerBase(c *cluster, d disks) {
	base := strings.NewReplacer("/mnt/disks", d.path("local-disks"), "path: /var/lib", "path: "+d.path("state"))
	testkit.Must(c.t, os.Mkdir(d.path("local-disks"), 0o755))
	testkit.Must(c.t, os.Rename(d.path("spare"), d.path("local-disks/disk")))
	c.pipe(base.Replace(render(c.t, kustomize+"provisioner")), "kubectl apply -f -")
	pv := c.offered(c.upstreamVolume(d, "local-disks/disk"))

	c.createClaim("disk", "local-disks", "")
	c.tenant("writer", "disk")
	c.run("kubectl exec writer -- /demo write /volume/data", secret)
	c.run("kubectl delete pod/writer")
	c.Eventually("the data is on the disk", func(context.Context) (bool, error) { return c.holdsSecret(pv), nil })
	c.run("kubectl delete persistentvolumeclaim/disk")
	c.offered(pv)
}
