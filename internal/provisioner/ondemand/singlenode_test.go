package ondemand

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A singleNode is a provisioner with the class "local" and a fake API, in a synctest bubble.
type singleNode struct {
	*Provisioner
	client  *fake.Clientset
	events  *record.FakeRecorder
	podsDir string
}

func startSingleNode(t *testing.T, class dirpool.Class, objects ...runtime.Object) singleNode {
	t.Helper()
	return startSingleNodeWith(t, Config{}, class, objects...)
}

// startSingleNodeWith is startSingleNode with the optional fields of cfg.
func startSingleNodeWith(t *testing.T, cfg Config, class dirpool.Class, objects ...runtime.Object) singleNode {
	t.Helper()
	n := singleNode{podsDir: t.TempDir(), events: record.NewFakeRecorder(100), client: fake.NewSimpleClientset(append(objects,
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node", Labels: map[string]string{corev1.LabelHostname: "node"}}},
		storageClass("local", dirpool.Provisioner),
	)...)}
	cfg.Client = n.client
	cfg.NodeName = "node"
	cfg.SingleNode = true
	cfg.PodsDir = n.podsDir
	cfg.Events = n.events
	cfg.Log = slog.New(slog.DiscardHandler)
	var err error
	if n.Provisioner, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	n.SetClasses(map[string]dirpool.Class{"local": class})
	testkit.Run(t, n.Run)
	settle()
	return n
}

// settle lets the informers sync and the provisioner finish its work.
func settle() {
	time.Sleep(time.Second)
	synctest.Wait()
}

func storageClass(name, provisioner string) *storagev1.StorageClass {
	return &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: provisioner, ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
}

// assignedClaim returns a claim of the class "local" that awaits this provisioner. Its UID is its name.
func assignedClaim(name, size string) *corev1.PersistentVolumeClaim {
	claim := newClaim(name, "local", size)
	claim.UID, claim.Annotations = types.UID(name), map[string]string{helpers.AnnStorageProvisioner: dirpool.Provisioner}
	return claim
}

// entry returns the last entry of a claim in the namespace "default", or the zero value.
func (n singleNode) entry(claim string) lifecycle.Status {
	for _, e := range slices.Backward(n.Entries()) {
		if e.Claim == "default/"+claim {
			return e
		}
	}
	return lifecycle.Status{}
}

func TestUnservedClasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := []runtime.Object{storageClass("k3s", localPathProvisioner), storageClass("csi", "csi.example")}
		want := map[string]string{"standard": `"standard" does not exist`, "k3s": localPathProvisioner, "csi": "", "local": "", "": ""}
		for class := range want {
			claim := newClaim("of-"+class, class, "1Mi")
			claim.UID = types.UID(claim.Name)
			objects = append(objects, claim)
		}
		n := startSingleNode(t, dirpool.Class{HostDir: t.TempDir()}, objects...)
		time.Sleep(3 * syncPeriod)
		for class, text := range want {
			got := n.entry("of-" + class)
			switch failed := got.State == lifecycle.StateFailed && strings.Contains(got.Reason, "aliases"); {
			case failed != (text != ""):
				t.Errorf("class %q: got %+v, want a failure about aliases: %t", class, got, text != "")
			case !strings.Contains(got.Reason, text):
				t.Errorf("class %q: got the reason %q, want one with %q", class, got.Reason, text)
			}
		}
		if got := len(n.events.Events); got != 2 {
			t.Errorf("got %d events, want one for each unserved claim", got)
		}

		if err := n.client.Tracker().Add(storageClass("standard", dirpool.Provisioner)); err != nil {
			t.Fatal(err)
		}
		if settle(); n.entry("of-standard").State != "" {
			t.Errorf("after the class was created: %+v", n.entry("of-standard"))
		}
	})
}

func TestOvercommit(t *testing.T) {
	for name, tc := range map[string]struct {
		capacity *resource.Quantity
		want     int
	}{
		"no capacity":         {nil, 6},
		"configured capacity": {new(resource.MustParse("100Pi")), 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var claims []runtime.Object
				for i := range 6 {
					claims = append(claims, assignedClaim(fmt.Sprint(i), "50Pi"))
				}
				n := startSingleNode(t, dirpool.Class{HostDir: t.TempDir(), Quota: dirpool.QuotaNever, Capacity: tc.capacity}, claims...)
				if pvs, _ := n.objects(); len(pvs) != tc.want {
					t.Errorf("got %d volumes, want %d: %+v", len(pvs), tc.want, n.Entries())
				}
			})
		})
	}
}
