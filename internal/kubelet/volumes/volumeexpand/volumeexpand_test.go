package volumeexpand

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const storage = v1.ResourceStorage

// An expansion resumes from any intermediate status, and ends with the new size, a retryable error,
// or an infeasible status.
func TestGrow(t *testing.T) {
	const before = "1Gi|NodeResizePending|FileSystemResizePending|Mine"
	tests := []struct {
		name   string
		status v1.ClaimResourceStatus
		grow   error
		tell   bool // the claim can be patched
		want   string
		event  string
		err    string
	}{
		{"it grows", v1.PersistentVolumeClaimNodeResizePending, nil, true, "2Gi||Mine", "Normal FileSystemResizeSuccessful volume pv has grown to 2Gi", ""},
		{"an agent died meanwhile", v1.PersistentVolumeClaimNodeResizeInProgress, nil, true, "2Gi||Mine", "Normal FileSystemResizeSuccessful", ""},
		{
			"it fails", v1.PersistentVolumeClaimNodeResizePending, errors.New("no space in the journal"), true,
			"1Gi|NodeResizeInProgress|FileSystemResizePending|Mine|NodeResizeError failed to expand pvc with no space in the journal",
			"Warning VolumeResizeFailed volume pv cannot grow to 2Gi: no space in the journal", `grow volume "data": no space in the journal`,
		},
		{
			"it never can", v1.PersistentVolumeClaimNodeResizePending, fmt.Errorf("the device has 1 GiB: %w", podvolumes.ErrCannotGrow), true,
			"1Gi|NodeResizeInfeasible|FileSystemResizePending|Mine|NodeResizeError failed to expand pvc with the device has 1 GiB: the volume cannot grow so far",
			"Warning VolumeResizeFailed", "the device has 1 GiB",
		},
		{
			"not while a pod has it", v1.PersistentVolumeClaimNodeResizePending, fmt.Errorf("disk in use: %w", podvolumes.ErrGrowsLater), true,
			"1Gi|NodeResizeInProgress|FileSystemResizePending|Mine|NodeResizeError failed to expand pvc with disk in use: the volume cannot grow while it is in use",
			"Warning VolumeResizeFailed volume pv cannot grow to 2Gi: disk in use", "",
		},
		{"an older resizer", "", nil, true, "2Gi||Mine", "Normal FileSystemResizeSuccessful", ""},
		{
			"an older resizer, and it never can", "", fmt.Errorf("too large: %w", podvolumes.ErrCannotGrow), true,
			"1Gi||FileSystemResizePending|Mine|NodeResizeError failed to expand pvc with too large: the volume cannot grow so far",
			"Warning VolumeResizeFailed", "too large",
		},
		{"the claim has changed", v1.PersistentVolumeClaimNodeResizePending, nil, false, before, "", "update the status of claim ns/c"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			claim := &v1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c", UID: "claim"},
				Status: v1.PersistentVolumeClaimStatus{
					Capacity: v1.ResourceList{storage: resource.MustParse("1Gi")},
					Conditions: []v1.PersistentVolumeClaimCondition{
						{Type: v1.PersistentVolumeClaimFileSystemResizePending, Status: v1.ConditionTrue},
						{Type: "Mine", Status: v1.ConditionTrue},
					},
				},
			}
			begins := tt.status
			if tt.status != "" {
				claim.Status.AllocatedResourceStatuses = map[v1.ResourceName]v1.ClaimResourceStatus{storage: tt.status}
				begins = v1.PersistentVolumeClaimNodeResizeInProgress
			}
			client := fake.NewClientset(claim)
			get := func() *v1.PersistentVolumeClaim {
				t.Helper()
				now, err := client.CoreV1().PersistentVolumeClaims("ns").Get(t.Context(), "c", metav1.GetOptions{})
				if err != nil {
					t.Fatal(err)
				}
				return now
			}
			pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
			pv.Spec.Capacity = v1.ResourceList{storage: resource.MustParse("2Gi")}
			v := &podvolumes.Volume{Name: "data", Claim: get(), PV: pv, GrowTo: 2 << 30}
			if !tt.tell {
				client.PrependReactor("patch", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
					return true, nil, errors.New("the object has been modified")
				})
			}
			events := record.NewFakeRecorder(10)
			grown := 0
			e := New(Config{
				Grow: func(_ context.Context, got *podvolumes.Volume) error {
					grown++
					if status := get().Status.AllocatedResourceStatuses[storage]; got != v || status != begins {
						t.Errorf("grows with the status %s", status)
					}
					return tt.grow
				},
				Claims: kubeapitest.Client(client).PersistentVolumeClaims, Events: events, Log: slog.New(slog.DiscardHandler),
			})
			err := e.Grow(t.Context(), v)
			wrongText := err != nil && !strings.Contains(err.Error(), tt.err)
			wrongCause := err != nil && tt.grow != nil && !errors.Is(err, tt.grow)
			if (err == nil) != (tt.err == "") || wrongText || wrongCause {
				t.Errorf("err = %v, want %q", err, tt.err)
			}
			if want := tt.tell; (grown == 1) != want {
				t.Errorf("grown %d times", grown)
			}
			if got := summarize(get()); got != tt.want {
				t.Errorf("the claim says %s, want %s", got, tt.want)
			}
			event := ""
			select {
			case event = <-events.Events:
			default:
			}
			if !strings.HasPrefix(event, tt.event) || (event == "") != (tt.event == "") {
				t.Errorf("event %q, want %q", event, tt.event)
			}
		})
	}
}

func TestGrowOutcomes(t *testing.T) {
	failure := errors.New("no tool")
	size := func(text string) v1.ResourceList { return v1.ResourceList{storage: resource.MustParse(text)} }
	for name, tc := range map[string]struct {
		change        func(*podvolumes.Volume)
		result, err   error
		status, event string
	}{
		"success":   {func(*podvolumes.Volume) {}, nil, nil, "2Gi|", "FileSystemResizeSuccessful"},
		"failure":   {func(*podvolumes.Volume) {}, failure, failure, "1Gi|NodeResizeInProgress|NodeResizeError failed to expand pvc with no tool", "VolumeResizeFailed"},
		"read-only": {func(v *podvolumes.Volume) { v.ReadOnly = true }, failure, nil, "1Gi|NodeResizePending", "FileSystemResizeFailed"},
		"failure, and another size is requested": {
			func(v *podvolumes.Volume) { v.Claim.Spec.Resources.Requests = size("3Gi") },
			failure, failure, "1Gi|NodeResizeInfeasible|NodeResizeError failed to expand pvc with no tool", "VolumeResizeFailed",
		},
		"failure without a resizer": {
			func(v *podvolumes.Volume) { v.GrowthOptional, v.Claim.Status.AllocatedResourceStatuses = true, nil },
			failure, failure, "1Gi|", "VolumeResizeFailed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c"}}
			claim.Spec.Resources.Requests = size("2Gi")
			claim.Status = v1.PersistentVolumeClaimStatus{
				Capacity: size("1Gi"), AllocatedResources: size("2Gi"),
				AllocatedResourceStatuses: map[v1.ResourceName]v1.ClaimResourceStatus{storage: v1.PersistentVolumeClaimNodeResizePending},
			}
			v := &podvolumes.Volume{Claim: claim, PV: &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{Capacity: size("2Gi")}}, GrowTo: 2 << 30}
			tc.change(v)
			client := fake.NewClientset(claim)
			events := record.NewFakeRecorder(2)
			events.IncludeObject = true
			e := New(Config{
				Grow:   func(context.Context, *podvolumes.Volume) error { return tc.result },
				Claims: kubeapitest.Client(client).PersistentVolumeClaims, Events: events, Log: slog.New(slog.DiscardHandler),
			})

			if err := e.Grow(t.Context(), v); !errors.Is(err, tc.err) {
				t.Errorf("got %v, want %v", err, tc.err)
			}
			after, err := client.CoreV1().PersistentVolumeClaims("ns").Get(t.Context(), "c", metav1.GetOptions{})
			if err != nil || summarize(after) != tc.status {
				t.Errorf("the claim says %s, %v; want %s", summarize(after), err, tc.status)
			}
			if len(events.Events) != 2 {
				t.Fatalf("got %d events, want one on the pod and one on the claim", len(events.Events))
			}
			if got := <-events.Events; !strings.Contains(got, tc.event) || !strings.Contains(got, "kind=Pod") {
				t.Errorf("got %q, want %s on the pod", got, tc.event)
			}
		})
	}
}

// summarize formats a claim's resize status.
func summarize(claim *v1.PersistentVolumeClaim) string {
	size := claim.Status.Capacity[storage]
	out := []string{size.String(), string(claim.Status.AllocatedResourceStatuses[storage])}
	for _, c := range claim.Status.Conditions {
		out = append(out, strings.TrimSpace(string(c.Type)+" "+c.Message))
	}
	return strings.Join(out, "|")
}

// The patch carries the observed resourceVersion and only the changed fields.
func TestPatch(t *testing.T) {
	claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "c", ResourceVersion: "7", Labels: map[string]string{"a": "b"}}}
	claim.Status.AllocatedResourceStatuses = map[v1.ResourceName]v1.ClaimResourceStatus{storage: v1.PersistentVolumeClaimNodeResizePending}
	got, err := patchOf(claim, markInProgress(claim))
	if want := `{"metadata":{"resourceVersion":"7"},"status":{"allocatedResourceStatuses":{"storage":"NodeResizeInProgress"}}}`; err != nil || string(got) != want {
		t.Errorf("%s, %v, want %s", got, err, want)
	}
}

// A claim that another node has updated is never written, whatever this node's result.
func TestCatchUp(t *testing.T) {
	failure := errors.New("no space in the journal")
	for result, want := range map[error]error{nil: nil, failure: failure, podvolumes.ErrGrowsLater: nil} {
		claim := &v1.PersistentVolumeClaim{Status: v1.PersistentVolumeClaimStatus{Capacity: v1.ResourceList{storage: resource.MustParse("2Gi")}}}
		client, calls := fake.NewClientset(), 0
		e := New(Config{
			Grow:   func(context.Context, *podvolumes.Volume) error { calls++; return result },
			Claims: kubeapitest.Client(client).PersistentVolumeClaims, Events: record.NewFakeRecorder(2), Log: slog.New(slog.DiscardHandler),
		})
		err := e.Grow(t.Context(), &podvolumes.Volume{Claim: claim, PV: &v1.PersistentVolume{}, GrowTo: 2 << 30})
		if !errors.Is(err, want) || calls != 1 || len(client.Actions()) > 0 {
			t.Errorf("result %v: got %v after %d calls and the requests %v", result, err, calls, client.Actions())
		}
	}
}
