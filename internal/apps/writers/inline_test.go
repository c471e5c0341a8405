package writers

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	onInlineCSI = []string{"persistentVolumeClaim: {claimName: data}", "csi: {driver: smb, volumeAttributes: {source: //nas/db}}"}
	elsewhere   = []string{"metadata: {", "metadata: {namespace: other, "}
	otherSet    = workload.Key{Kind: kindStatefulSet, Namespace: "other", Name: "copy"}
)

// runElsewhere starts the pod of otherSet. isWritten says whether the owner's files have that workload.
func (n *node) runElsewhere(volume []string, isWritten bool) *succession.Writer {
	text := database(otherSet.Name, elsewhere, asStatefulSet, volume)
	if isWritten {
		n.write(text)
	}
	set := parse(n.T, text)[0].Object.(*appsv1.StatefulSet)
	if !isWritten {
		n.put(set)
	}

	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: set.Namespace, Name: "copy-0", UID: "copy-0"}, Spec: set.Spec.Template.Spec}
	set.UID = "copy"
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind(kindStatefulSet))}
	w := succession.WriterOf(pod)
	n.pods = append(n.pods, &w)
	n.want(&w, starts)
	return &w
}

func TestWriterInAnotherNamespace(t *testing.T) {
	for name, tc := range map[string]struct {
		volume    []string
		isWritten bool
		change    func(*node, *succession.Writer)
		want      outcome
	}{
		"a user's pod":         {volume: onInlineCSI, want: starts},
		"a user's reservation": {volume: onInlineCSI, change: (*node).end, want: starts},
		"a user's pod that is being deleted": {volume: onInlineCSI, want: starts, change: func(_ *node, pod *succession.Writer) {
			pod.Terminating = true
		}},
		"a user's pod on the host": {volume: onHost, want: isCopy},
		"the owner's copy":         {volume: onInlineCSI, isWritten: true, want: isCopy},
		"the owner's stopped copy": {volume: onInlineCSI, isWritten: true, change: (*node).end, want: isCopy},
		"the owner's copy before its reservation": {volume: onInlineCSI, isWritten: true, want: isCopy, change: func(n *node, _ *succession.Writer) {
			n.arbiter.store.update(n.arbiter.store.reservations(), nil)
		}},
		"the owner's predecessor": {volume: onInlineCSI, isWritten: true, want: waits, change: func(n *node, pod *succession.Writer) {
			delete(n.declared.Workloads, otherSet)
			testkit.Must(n, n.client.AppsV1().StatefulSets(otherSet.Namespace).Delete(n.Context(), otherSet.Name, metav1.DeleteOptions{}))
			pod.Terminating = true
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			other := n.runElsewhere(tc.volume, tc.isWritten)
			if tc.change != nil {
				tc.change(n, other)
			}
			n.write(database("db", tc.volume))
			n.want(n.pod("db-0"), tc.want)
		})
	}
}

func TestInlineVolumeOfAUserCausesNoConflictOrWarning(t *testing.T) {
	n := newNode(t)
	other := n.runElsewhere(onInlineCSI, false).Pod
	n.write(database("db", onInlineCSI))
	own := n.run("db-0").Pod

	for _, pod := range []*v1.Pod{own, other} {
		pod.Status.ContainerStatuses = []v1.ContainerStatus{{State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
	}
	warnings, err := n.arbiter.Warnings(t.Context(), &workloads.Objects{}, []*v1.Pod{own, other})
	testkit.Must(t, err)
	for _, p := range warnings {
		if p.Object.Namespace != otherSet.Namespace {
			t.Errorf("got %v, want no warning outside the user's namespace", p)
		}
	}

	n.declared.Workloads[otherSet] = Declaration{}
	if got := Conflicts(n.declared, map[workload.Key][]*v1.Pod{otherSet: {other}}, nil); len(got) > 0 {
		t.Errorf("got %v, want no conflict", got)
	}
}

func TestWaitNamesOnlyThePodsOwnVolume(t *testing.T) {
	n := newNode(t)
	original := n.runElsewhere([]string{onHost[0], "hostPath: {path: /srv/db/private}"}, true)
	n.write(database("db", onHost))
	wait, err := n.arbiter.Check(t.Context(), succession.Candidate{Writer: *n.pod("db-0"), Others: []succession.Writer{*original}})
	testkit.Must(t, err)
	if want := "StatefulSet other/copy runs the same program on the files in hostPath /srv/db,"; wait == nil || !strings.Contains(wait.Message, want) {
		t.Errorf("got %+v, want %q", wait, want)
	}
}
