package collector

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestNodeOfCSIVolume(t *testing.T) {
	const azure = "localdisk.csi.acstor.io"
	nodes := newNodeSet([]*metav1.PartialObjectMetadata{node("a", map[string]string{"topology": "id-a", "zone": "z1"})})
	type values = map[string]string
	for _, tc := range []struct {
		name, flag              string
		affinity                *v1.VolumeNodeAffinity
		annotations, attributes values
		lost                    bool
	}{
		{name: "hostname by default", flag: "d", affinity: anyOf(allOf(host("x"))), lost: true},
		{name: "hostname exists", flag: "d=affinity", affinity: anyOf(allOf(host("a")))},
		{name: "another key by default", flag: "d", affinity: anyOf(allOf(in("topology", "id-x")))},
		{name: "topology", flag: "d=affinity:topology", affinity: anyOf(allOf(in("topology", "id-x"))), lost: true},
		{name: "topology exists", flag: "d=affinity:topology", affinity: anyOf(allOf(in("topology", "id-a"), in("zone", "z2")))},
		{name: "topology, or a zone that is alive", flag: "d=affinity:topology", affinity: anyOf(allOf(in("topology", "id-x")), allOf(in("zone", "z1")))},
		{name: "annotation", flag: "d=annotation:k", annotations: values{"k": "x"}, affinity: anyOf(allOf(in("zone", "z1"))), lost: true},
		{name: "annotation is missing", flag: "d=annotation:k", affinity: anyOf(allOf(host("x")))},
		{name: "second reference", flag: "d = annotation:k | attribute:k", attributes: values{"k": "x"}, lost: true},
		{name: "first reference wins", flag: "d=annotation:k|attribute:k", annotations: values{"k": "a"}, attributes: values{"k": "x"}},
		{name: "built in", flag: azure, attributes: values{azure + "/selected-initial-node": "x"}, lost: true},
		{name: "built in, after a failover", flag: azure, annotations: values{azure + "/selected-node": "a"}, attributes: values{azure + "/selected-initial-node": "x"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			drivers, err := ParseDrivers([]string{tc.flag, ""})
			testkit.Must(t, err)
			if len(drivers) != 1 {
				t.Fatalf("got the drivers %v, want one", drivers)
			}
			pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Annotations: tc.annotations}, Spec: v1.PersistentVolumeSpec{NodeAffinity: tc.affinity}}
			pv.Spec.CSI = &v1.CSIPersistentVolumeSource{VolumeAttributes: tc.attributes}
			for _, driver := range drivers {
				if got := nodes.lost(newLocalVolume(pv, driver)); got != tc.lost {
					t.Errorf("lost = %t, want %t", got, tc.lost)
				}
			}
		})
	}
}

// useCSI makes the volume one of the driver "lvm", and lists the given driver.
func (w *fixture) useCSI(listed string, removeFinalizer bool) {
	w.pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "lvm"}}
	w.heldBy("lvm")
	w.cfg.Drivers = Drivers{listed: {references: []nodeReference{{byAffinity, v1.LabelHostname}}, RemoveFinalizer: removeFinalizer}}
}

func TestCSIVolumes(t *testing.T) {
	terminate := func(w *fixture) {
		w.release()
		w.pv.DeletionTimestamp = new(metav1.Now())
	}
	for name, tc := range map[string]struct {
		change func(*fixture)
		want   []string
	}{
		"bound":                     {func(w *fixture) { w.useCSI("lvm", false) }, []string{warned, claimDeleted}},
		"driver is not listed":      {func(w *fixture) { w.useCSI("ebs", true) }, nil},
		"class is not listed":       {func(w *fixture) { w.useCSI("lvm", true); w.cfg.Classes = nil }, nil},
		"released":                  {func(w *fixture) { w.useCSI("lvm", false); w.release() }, []string{volumeDeleted}},
		"terminating":               {func(w *fixture) { w.useCSI("lvm", true); terminate(w) }, []string{finalized, warned}},
		"terminating, not opted in": {func(w *fixture) { w.useCSI("lvm", false); terminate(w) }, nil},
		"terminating and retained":  {func(w *fixture) { w.useCSI("lvm", true); terminate(w); w.retain() }, nil},
		"terminating, node exists":  {func(w *fixture) { w.useCSI("lvm", true); terminate(w); w.addNode() }, nil},
		"terminating, dry run":      {func(w *fixture) { w.useCSI("lvm", true); terminate(w); w.cfg.DryRun = true }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(w *fixture) {
				tc.change(w)
				w.start()
				w.within(2*delay, tc.want...)
			})
		})
	}
}

func TestFinalizerIsRemovedAfterTheDelay(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.useCSI("lvm", true)
		w.release()
		// The finalizer keeps the volume, which the fake would delete.
		w.client.PrependReactor("delete", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, nil })
		m, _ := w.start()
		w.within(interval/2, volumeDeleted)
		w.pv.DeletionTimestamp = new(metav1.Now())
		w.must(w.client.Tracker().Update(v1.SchemeGroupVersion.WithResource("persistentvolumes"), w.pv, ""))
		w.within(delay)
		w.within(2*interval, finalized, warned)
		if got := testutil.ToFloat64(m.finalizersRemoved); got != 1 {
			t.Errorf("counted %v removals, want 1", got)
		}
	})
}
