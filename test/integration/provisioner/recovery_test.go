//go:build full

package provisionertest

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRecovery(t *testing.T) {
	runAll(t, startAsRoot(t), map[string]func(*testing.T, *Cluster){
		"bound, and replaced by an empty disk": testReplacedWhenBound,
		"a stall":                              testStall,
		"a hung state directory":               testHungStateDir,
		"an entry is removed":                  testEntryRemoved,
		"check and status of adopted volumes":  testCheck,
		"an export is applied":                 testExportApplied,
	})
}

func (n *Node) mountNewDisk(entry string) {
	d := disktest.Loop(n.t, deviceSize)
	disktest.Mkfs(n.t, "ext4", d.Path)
	disktest.Mount(n.t, d.Path, n.Path(entry), "ext4")
}

func testReplacedWhenBound(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Kubeconfig = c.Kubeconfig()
	n.mountNewDisk("a")
	n.Start()
	pv := use(t, n, "a")
	n.AwaitState("a", lifecycle.StateBound, "")
	claim, pods := pv.Spec.ClaimRef.Name, c.Client.CoreV1().Pods("default")
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: claim, OwnerReferences: []metav1.OwnerReference{{
			APIVersion: "v1", Kind: "Node", Name: n.Object.Name, UID: n.Object.UID, Controller: new(true),
		}}},
		Spec: v1.PodSpec{
			NodeName: n.Object.Name, TerminationGracePeriodSeconds: new(int64(0)), Containers: []v1.Container{{Name: "c", Image: "none"}},
			Volumes: []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}},
		},
	}
	n.Await("the pod is admitted", func() bool { // once the namespace has its service account
		_, err := pods.Create(t.Context(), pod, metav1.CreateOptions{})
		return err == nil
	})
	wantClaim := func(when string) {
		t.Helper()
		if got, err := c.Client.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), claim, metav1.GetOptions{}); err != nil || got.DeletionTimestamp != nil {
			t.Fatalf("the claim was deleted %s: %v", when, err)
		}
	}
	restart := func(fields ...string) {
		n.Stop()
		n.SetClass(fields...)
		n.Start()
	}

	disktest.Unmount(t, n.Path("a"))
	restart("lostVolumePolicy: DeleteClaim", "lostVolumeGracePeriod: 1ns")
	n.AwaitState("a", lifecycle.StateVanished, "not a mount point")
	wantClaim("while the mount was late")

	restart("lostVolumePolicy: DeleteClaim")
	n.mountNewDisk("a")
	n.AwaitState("a", lifecycle.StateFailed, "put the volume back")
	wantClaim("during the grace period")

	restart("lostVolumeGracePeriod: 100ms")
	n.AwaitEvent(claim, "VolumeLost", "its data is lost")
	wantClaim("without the policy")

	restart("lostVolumePolicy: DeleteClaim", "lostVolumeGracePeriod: 100ms")
	awaitWiped(t, n, "a", pv)
	if _, err := pods.Get(t.Context(), claim, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the pod: got %v, want it deleted", err)
	}
}

func testStall(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disktest.Tmpfs(t, n.Path("a"))
	n.Start()
	pv := n.AwaitOffer("a")
	n.Stop()
	fs := hangingfs.Mount(t, n.Path("a"))
	fs.Hang()
	defer fs.Answer()
	n.Start()
	n.AwaitState("a", lifecycle.StateOffered, "waiting")
	n.wantSame("a", pv)
}

func testHungStateDir(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Config.StateDir = t.TempDir()
	d := disktest.Loop(t, deviceSize)
	disktest.Mkfs(t, "ext4", d.Path)
	disktest.Mount(t, d.Path, n.Config.StateDir, "ext4")
	n.Start()
	n.awaitReady()
	disktest.Run(t, "fsfreeze", "--freeze", n.Config.StateDir)
	thaw := sync.OnceFunc(func() { disktest.Run(t, "fsfreeze", "--unfreeze", n.Config.StateDir) })
	defer thaw()
	disktest.Tmpfs(t, n.Path("a"))
	n.Await("it is not ready", func() bool { return strings.Contains(fmt.Sprint(n.Ready()), n.Config.StateDir) })
	thaw()
	n.awaitReady()
	n.AwaitOffer("a")
}

func testEntryRemoved(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disktest.Tmpfs(t, n.Path("free"))
	device := n.addDevice("used")
	n.Start()
	n.AwaitOffer("free")
	pv := use(t, n, "used")
	n.Patch(pv, retain)
	n.Release(pv)
	disktest.Unmount(t, n.Path("free"))
	testkit.Must(t, os.Remove(n.Path("used")))
	vanished := `holdfast_provisioner_volumes{class="` + n.Class + `",state="vanished"} `
	n.awaitMetric(vanished + "2")

	testkit.Must(t, os.Remove(n.Path("free")))
	n.Delete(pv)
	n.awaitMetric(vanished + "0")
	n.Stop()
	n.Start()
	n.awaitReady()
	if entries := n.Entries(); len(entries) > 0 {
		t.Errorf("after a restart: %+v", entries)
	}
	n.Link(device.Path, "back")
	n.awaitRefusal("back", lifecycle.StateHeld, "retained")
}

func testCheck(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.Set("storageClassMap", n.ClassYAML(n.Class)+"absent: {hostDir: /absent, mountDir: "+n.Path("absent")+"}")
	for _, entry := range []string{"bound", "by-hand", "elsewhere", "retained", "unmounted"} {
		disktest.Tmpfs(t, n.Path(entry))
		n.upstreamPV(entry, "64Mi", func(pv *v1.PersistentVolume) {
			if entry == "by-hand" {
				pv.Annotations = nil
			}
		})
		if pv := use(t, n, entry); entry == "retained" {
			n.Patch(pv, retain)
		}
	}
	disktest.Bind(t, n.Path("elsewhere"), t.TempDir())
	disktest.Unmount(t, n.Path("unmounted"))
	n.addDevice("device")
	n.upstreamPV("device", "16Mi")

	rest, err := c.Config(c.UpstreamKubeconfig)
	testkit.Must(t, err)
	rest.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.Method != http.MethodGet {
				t.Errorf("check sent %s %s", r.Method, r.URL)
			}
			return next.RoundTrip(r)
		})
	})
	cfg := n.Config
	cfg.Client, cfg.StateDir = kubernetes.NewForConfigOrDie(rest), t.TempDir()+"/state"
	cfg.Settings, _, err = settings.Load(cfg.ConfigDir)
	testkit.Must(t, err)
	forecasts, warnings, err := provisioner.Check(t.Context(), cfg)
	testkit.Must(t, err)
	want := []struct{ outcome, why string }{
		{"wiped", "method remove"}, {"ignored", ""}, {"wiped", "method discard"}, {"blocked", "allow mountedElsewhere"}, {"retained", "Retain"}, {"blocked", "not a mount point"},
	}
	if !slices.EqualFunc(forecasts, want, func(f lifecycle.Forecast, w struct{ outcome, why string }) bool {
		return string(f.Outcome) == w.outcome && strings.Contains(f.Reason, w.why)
	}) || len(warnings) != 2 {
		t.Errorf("got %+v with the warnings %q, want %+v", forecasts, warnings, want)
	}
	for _, path := range []string{cfg.StateDir, n.Path(".holdfast")} {
		if _, err := os.Stat(path); err == nil {
			t.Errorf("check created %s", path)
		}
	}

	n.Start()
	n.AwaitState("elsewhere", lifecycle.StateBound, "will not be wiped")
	n.awaitCondition("elsewhere", "VolumeWipeBlocked")
	if !slices.ContainsFunc(n.Entries(), func(s lifecycle.Status) bool {
		return s.Class == "absent" && s.Path == "/absent" && s.State == lifecycle.StateFailed
	}) {
		t.Errorf("the missing directory is not in %+v", n.Entries())
	}
}
