package claimexpand

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func storage(size string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
}

// claimOf returns a bound claim with the given request and capacity.
func claimOf(want, has string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "claim"},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv", Resources: corev1.VolumeResourceRequirements{Requests: storage(want)}},
		Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound, Capacity: storage(has)},
	}
}

func allocated(c *corev1.PersistentVolumeClaim, size string, status corev1.ClaimResourceStatus) *corev1.PersistentVolumeClaim {
	c.Status.AllocatedResources = storage(size)
	c.Status.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: status}
	return c
}

func local(capacity string) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
	pv.Spec.Capacity = storage(capacity)
	pv.Spec.Local = &corev1.LocalVolumeSource{Path: "/dev/sdb"}
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "ns", Name: "c", UID: "claim"}
	return pv
}

func TestExpansion(t *testing.T) {
	other := local("1Gi")
	other.Spec.ClaimRef.UID = "other"
	csi := local("1Gi")
	csi.Spec.Local, csi.Spec.CSI = nil, &corev1.CSIPersistentVolumeSource{}
	directory := local("1Gi")
	directory.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": "directory.holdfast.dev"}
	lost := claimOf("2Gi", "1Gi")
	lost.Status.Phase = corev1.ClaimLost
	tests := []struct {
		name  string
		claim *corev1.PersistentVolumeClaim
		pv    *corev1.PersistentVolume
		want  string
	}{
		{"as large as requested", claimOf("1Gi", "1Gi"), local("1Gi"), ""},
		{"larger than requested", claimOf("1Gi", "2Gi"), local("2Gi"), ""},
		{"wants more", claimOf("2Gi", "1Gi"), local("1Gi"), "2Gi"},
		{"requests more, volume already updated", claimOf("2Gi", "1Gi"), local("2Gi"), "2Gi"},
		{"pending on the node", allocated(claimOf("2Gi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizePending), local("2Gi"), ""},
		{"smaller size pending", allocated(claimOf("3Gi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizePending), local("2Gi"), "3Gi"},
		{"in progress on the node", allocated(claimOf("3Gi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizeInProgress), local("2Gi"), ""},
		{"infeasible", allocated(claimOf("2Gi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizeInfeasible), local("2Gi"), ""},
		{"infeasible, then less requested", allocated(claimOf("1536Mi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizeInfeasible), local("2Gi"), "1536Mi"},
		{"another's volume", claimOf("2Gi", "1Gi"), other, ""},
		{"a driver's volume", claimOf("2Gi", "1Gi"), csi, ""},
		{"a directory volume", claimOf("2Gi", "1Gi"), directory, ""},
		{"not bound", lost, local("1Gi"), ""},
	}
	for _, tt := range tests {
		size, ok := expansion(tt.claim, tt.pv)
		if want := tt.want != ""; ok != want || (ok && size.Cmp(resource.MustParse(tt.want)) != 0) {
			t.Errorf("%s: %s, %v, want %q", tt.name, size.String(), ok, tt.want)
		}
	}
}

// The volume's capacity is updated before the claim is marked as pending, and the conditions of an
// earlier attempt are removed.
func TestExpand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claim := allocated(claimOf("1536Mi", "1Gi"), "2Gi", corev1.PersistentVolumeClaimNodeResizeInfeasible)
		claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: corev1.PersistentVolumeClaimNodeResizeError, Status: corev1.ConditionTrue}, {Type: "Mine", Status: corev1.ConditionTrue}}
		client := fake.NewClientset(claim, local("2Gi"))
		factory := informers.NewSharedInformerFactory(client, 0)
		c := New(Config{Client: client, Informers: factory, Log: slog.New(slog.DiscardHandler)})
		ctx, cancel := context.WithCancel(t.Context())
		factory.Start(ctx.Done())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		time.Sleep(time.Second) // cache sync is polled
		synctest.Wait()

		pv, err := client.CoreV1().PersistentVolumes().Get(ctx, "pv", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := pv.Spec.Capacity[corev1.ResourceStorage]; got.String() != "1536Mi" {
			t.Errorf("the volume's capacity is %s", got.String())
		}
		got, err := client.CoreV1().PersistentVolumeClaims("ns").Get(ctx, "c", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		want := allocated(claimOf("1536Mi", "1Gi"), "1536Mi", corev1.PersistentVolumeClaimNodeResizePending)
		want.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: "Mine", Status: corev1.ConditionTrue}, {
			Type: corev1.PersistentVolumeClaimFileSystemResizePending, Status: corev1.ConditionTrue,
			Message: "the node grows the filesystem when a pod uses the volume",
		}}
		if diff := cmp.Diff(got.Status, want.Status, cmpopts.IgnoreTypes(metav1.Time{})); diff != "" {
			t.Errorf("status: got -, want +:\n%s", diff)
		}
		// A reconciliation on a stale cache repeats the writes, since the fake reports no
		// conflicts.
		var changes []string
		for _, action := range client.Actions() {
			verb := action.GetVerb()
			if change := verb + " " + action.GetResource().Resource; verb != "list" && verb != "watch" && verb != "get" && !slices.Contains(changes, change) {
				changes = append(changes, change)
			}
		}
		if diff := cmp.Diff(changes, []string{"patch persistentvolumes", "update persistentvolumeclaims"}); diff != "" {
			t.Errorf("changes: got -, want +:\n%s", diff)
		}
		cancel()
		factory.Shutdown()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("Run: %v", err)
		}
	})
}

func TestDiscoveredDiskKeepsItsSize(t *testing.T) {
	for request, want := range map[string]corev1.PersistentVolumeClaimConditionType{
		"10Gi":   corev1.PersistentVolumeClaimControllerResizeError,
		"1536Mi": corev1.PersistentVolumeClaimFileSystemResizePending, // the disk has grown
	} {
		claim, pv := claimOf(request, "1Gi"), local("2Gi")
		pv.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": "local-volume-provisioner-node"}
		client := fake.NewClientset(claim, pv)
		c := New(Config{Client: client, Informers: informers.NewSharedInformerFactory(client, 0), Log: slog.New(slog.DiscardHandler)})
		if err := c.informers[0].GetStore().Add(claim); err != nil {
			t.Fatal(err)
		}
		if err := c.informers[1].GetStore().Add(pv); err != nil {
			t.Fatal(err)
		}
		if err := c.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		if actions := client.Actions(); len(actions) != 1 || actions[0].GetSubresource() != "status" {
			t.Errorf("%s: got %v, want only the claim's status updated", request, actions)
		}
		got, err := client.CoreV1().PersistentVolumeClaims("ns").Get(t.Context(), "c", metav1.GetOptions{})
		if err != nil || len(got.Status.Conditions) != 1 || got.Status.Conditions[0].Type != want {
			t.Errorf("%s: got %v, %v; want the condition %s", request, got, err, want)
		}
	}
}
