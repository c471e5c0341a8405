package nodestatus

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestWatchReplacesReads checks that an idle node does not read its Node, and still sees changes.
func TestWatchReplacesReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Watch = rig.api
		reporter := rig.start(t)
		<-reporter.Ready()
		after(time.Second)
		reads := rig.api.count("get node")

		rig.api.set(func() {
			rig.api.node.Labels["disk"] = "ssd"
			rig.api.publishLocked()
		})
		after(4 * time.Minute)
		if got := reporter.Node().Labels["disk"]; got != "ssd" {
			t.Errorf("got label %q, want ssd", got)
		}
		if got := rig.api.count("get node") - reads; got != 0 {
			t.Errorf("%d reads of a watched Node, want none", got)
		}
		if got := rig.api.count("watch metadata.name=n1"); got != 1 {
			t.Errorf("%d watches of the node's own name, want 1", got)
		}
	})
}

// TestRestoredNode returns the Node to an earlier state, with a lower resource version.
func TestRestoredNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Watch = rig.api
		reporter := rig.start(t)
		<-reporter.Ready()
		after(time.Second)
		snapshot := rig.api.current()
		rig.machine.setPressure(v1.NodeDiskPressure)
		after(time.Minute)
		want := rig.api.current()

		rig.api.set(func() {
			rig.api.node = snapshot
			rig.api.watch.Modify(snapshot.DeepCopy())
		})
		after(time.Minute)
		for i, c := range rig.api.current().Status.Conditions {
			if c.Status != want.Status.Conditions[i].Status {
				t.Errorf("%s is %s, as in the snapshot", c.Type, c.Status)
			}
		}
		reads := rig.api.count("get node")
		after(time.Minute)
		if got := rig.api.count("get node") - reads; got != 0 {
			t.Errorf("%d reads of the restored Node, want the watch to serve them", got)
		}
	})
}

// TestSilentWatch cuts the node off without ending its watch. The node lifecycle controller then
// marks it as Unknown, which the kubelet must correct although the watch never reports it.
func TestSilentWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Watch = rig.api
		reporter := rig.start(t)
		<-reporter.Ready()
		after(time.Second)

		rig.api.set(func() { rig.api.down = true })
		after(time.Minute)
		if silent := time.Since(reporter.LastContact()); silent < 45*time.Second {
			t.Errorf("the last contact was %v ago, after a minute without the API", silent)
		}
		rig.api.set(func() {
			rig.api.node.Status.Conditions[3].Status = v1.ConditionUnknown
			rig.api.down = false
		})
		after(20 * time.Second)
		if !isReady(rig.api.current()) {
			t.Error("the Node is still not ready")
		}
	})
}

// TestDroppedFieldIsSentOnce checks that a field that the API server does not store is no change.
func TestDroppedFieldIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.api.dropsFeatures = true
		rig.cfg.Features = []string{"Newer"}
		reporter := rig.start(t)
		<-reporter.Ready()
		patches := rig.api.count("patch node status")
		after(4 * time.Minute)
		if got := rig.api.count("patch node status") - patches; got != 0 {
			t.Errorf("%d patches in four idle minutes, want none", got)
		}
	})
}

// TestRejectedReportBacksOff has a node that is not ready, and so polls its runtime five times a
// second, while the API has it as ready and rejects every write.
func TestRejectedReportBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.runtime.set(nil, false, false)
		rig.api.readOnly = true
		rig.api.node = &v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "old"},
			Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}},
		}
		rig.start(t)
		after(time.Minute)
		patches := rig.api.count("patch node")
		after(time.Minute)
		if got := rig.api.count("patch node") - patches; got == 0 || got > 7 {
			t.Errorf("%d attempts in a minute, want about 6", got)
		}
	})
}

// TestDeletedNodeStaysDeleted checks that a node of a cluster creates neither its Node nor its Lease
// again, and continues with a Node that the operator creates.
func TestDeletedNodeStaysDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := newRig()
		rig.cfg.Registration.Once = true
		reporter := rig.start(t)
		<-reporter.Ready()

		rig.api.set(func() { rig.api.node = nil })
		after(20 * time.Second)
		rig.api.set(func() { rig.api.lease = nil }) // as the garbage collector does
		after(10 * time.Minute)
		if nodes, leases := rig.api.count("create node"), rig.api.count("create lease"); nodes != 1 || leases != 1 {
			t.Fatalf("created %d Nodes and %d Leases, want one of each", nodes, leases)
		}

		rig.api.set(func() { rig.api.node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "theirs"}} })
		after(time.Minute)
		if node := rig.api.current(); !isReady(node) || node.Labels[v1.LabelHostname] != "n1" {
			t.Errorf("the new Node is %+v, want it ready and labelled", node)
		}
		if got := rig.api.count("create lease"); got != 2 {
			t.Errorf("created %d Leases, want a second one for the new Node", got)
		}
	})
}
