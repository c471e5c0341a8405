package reconciler

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file has what operators, claims and pods do to the volumes of a testNode, and what they can observe.

const (
	deviceSize = 4 << 20
	secret     = "a tenant's data"
)

// secretFile returns the device at path, or a file in the directory there.
func secretFile(path string) string {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return filepath.Join(path, "secret")
	}
	return path
}

// writeSecret writes to the middle of a device, which still appears empty afterwards.
func writeSecret(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(secretFile(path), os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
	testkit.Must(t, err)
	_, err = f.WriteAt([]byte(secret), deviceSize/2)
	testkit.Must(t, errors.Join(err, f.Close()))
}

func wantSecret(t *testing.T, path string, want bool) {
	t.Helper()
	data := make([]byte, len(secret))
	f, err := os.Open(secretFile(path))
	if !errors.Is(err, fs.ErrNotExist) {
		testkit.Must(t, err)
		_, err = f.ReadAt(data, deviceSize/2)
		testkit.Must(t, errors.Join(err, f.Close()))
	}
	if got := string(data) == secret; got != want {
		t.Fatalf("%s has the tenant's data: got %t, want %t", path, got, want)
	}
}

// pv returns the PV that a provisioner has created for an entry, or nil.
func (n *testNode) pv(entry string) *v1.PersistentVolume {
	for _, pv := range n.api.list() {
		if localpv.Discovered(pv) && localpv.Path(pv) == n.hostPath(entry) {
			return pv
		}
	}
	return nil
}

// awaitOffer waits until an entry has an available PV that is none of earlier.
func (n *testNode) awaitOffer(entry string, earlier ...*v1.PersistentVolume) (pv *v1.PersistentVolume) {
	n.t.Helper()
	n.await(entry+" is offered", func() error {
		pv = n.pv(entry)
		switch {
		case pv == nil:
			return fmt.Errorf("there is no PV; the entries are %+v", n.r.Entries())
		case !localpv.Unbound(pv):
			return fmt.Errorf("the PV is bound; the entries are %+v", n.r.Entries())
		case slices.ContainsFunc(earlier, func(old *v1.PersistentVolume) bool { return old.UID == pv.UID }):
			return fmt.Errorf("the PV is an earlier one; the entries are %+v", n.r.Entries())
		}
		return n.checkState(entry, lifecycle.StateOffered, "")
	})
	return pv
}

// awaitWiped is awaitOffer for a volume that must have no data.
func (n *testNode) awaitWiped(entry string, earlier ...*v1.PersistentVolume) *v1.PersistentVolume {
	n.t.Helper()
	pv := n.awaitOffer(entry, earlier...)
	wantSecret(n.t, n.path(entry), false)
	return pv
}

func (n *testNode) checkState(entry string, state lifecycle.State, why string) error {
	entries := n.r.Entries()
	for _, s := range entries {
		if s.Path == n.hostPath(entry) && s.State == state && strings.Contains(s.Reason, why) {
			return nil
		}
	}
	return fmt.Errorf("the entries are %+v", entries)
}

// awaitState waits until an entry is in a state, for a reason that contains why.
func (n *testNode) awaitState(entry string, state lifecycle.State, why string) {
	n.t.Helper()
	n.await(fmt.Sprintf("%s is %s (%s)", entry, state, why), func() error { return n.checkState(entry, state, why) })
}

// awaitIntact is awaitState for a volume that must keep its data.
func (n *testNode) awaitIntact(entry string, state lifecycle.State, why string) {
	n.t.Helper()
	n.await(fmt.Sprintf("%s is %s (%s)", entry, state, why), func() error {
		wantSecret(n.t, n.path(entry), true)
		return n.checkState(entry, state, why)
	})
}

// awaitWithheld is awaitIntact for a volume that must also have no PV.
func (n *testNode) awaitWithheld(entry string, state lifecycle.State, why string) {
	n.t.Helper()
	n.awaitIntact(entry, state, why)
	n.wantNoPV(entry)
}

func (n *testNode) wantNoPV(entry string) {
	n.t.Helper()
	if pv := n.pv(entry); pv != nil {
		n.t.Fatalf("%s has the PV %s", entry, pv.Name)
	}
}

func (n *testNode) wantExists(pv *v1.PersistentVolume) {
	n.t.Helper()
	if now, err := n.api.get(pv.Name); err != nil || now.UID != pv.UID {
		n.t.Fatalf("the PV %s was deleted", pv.Name)
	}
}

// countEvents returns how many events so far have the reason, and a message that contains text.
func (n *testNode) countEvents(reason, text string) (count int) {
	for len(n.recorder.Events) > 0 {
		n.events = append(n.events, <-n.recorder.Events)
	}
	for _, event := range n.events {
		if strings.Contains(event, " "+reason+" ") && strings.Contains(event, text) {
			count++
		}
	}
	return count
}

func (n *testNode) wantEvent(reason, text string) {
	n.t.Helper()
	if n.countEvents(reason, text) == 0 {
		n.t.Errorf("no event %s has %q: %q", reason, text, n.events)
	}
}

// wipe requests a wipe, as an operator does, and waits for the next offer.
func (n *testNode) wipe(entry string, earlier ...*v1.PersistentVolume) {
	n.t.Helper()
	n.await("the wipe of "+entry+" is accepted", func() error { return n.r.Wipe(n.t.Context(), n.hostPath(entry)) })
	n.awaitWiped(entry, earlier...)
}

func (n *testNode) wantWipeRejected(entry string) {
	n.t.Helper()
	if n.r.Wipe(n.t.Context(), n.hostPath(entry)) == nil {
		n.t.Fatalf("the wipe of %s was accepted", entry)
	}
	n.settle()
}

func (n *testNode) edit(pv *v1.PersistentVolume, changes ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	n.t.Helper()
	pv, err := n.api.update(pv.Name, func(pv *v1.PersistentVolume) error {
		for _, change := range changes {
			change(pv)
		}
		return nil
	})
	testkit.Must(n.t, err)
	return pv
}

// The changes of a PV.

func bind(pv *v1.PersistentVolume) {
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, helpers.AnnBoundByController, "yes")
	pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "shop", Name: "db", UID: "claim-of-" + pv.UID}
	pv.Status.Phase = v1.VolumeBound
}

func release(pv *v1.PersistentVolume) { pv.Status.Phase = v1.VolumeReleased }

func retain(pv *v1.PersistentVolume) {
	pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
}

func unretain(pv *v1.PersistentVolume) {
	pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimDelete
}

func unbind(pv *v1.PersistentVolume) {
	pv.Spec.ClaimRef = nil
	pv.Status.Phase = v1.VolumeAvailable
}

func hide(pv *v1.PersistentVolume) { pv.Labels = localpv.NodeLabels("another node") }

func (n *testNode) deletePV(pv *v1.PersistentVolume) {
	n.t.Helper()
	testkit.Must(n.t, n.api.delete(pv.Name, nil))
}

// use binds the PV of an entry and writes to its volume.
func (n *testNode) use(entry string) *v1.PersistentVolume {
	n.t.Helper()
	n.edit(n.awaitOffer(entry), bind)
	writeSecret(n.t, n.path(entry))
	n.awaitState(entry, lifecycle.StateBound, "")
	return n.pv(entry)
}

// queueWipe releases the used volume of an entry, and returns while its wipe waits for a cleaner.
func (n *testNode) queueWipe(entry string) *v1.PersistentVolume {
	n.t.Helper()
	pv := n.edit(n.use(entry), release)
	n.busyCleaners = true
	n.awaitState(entry, lifecycle.StateCleaning, "")
	return pv
}

// createPV creates a PV for a path of this node, and then makes the changes.
func (n *testNode) createPV(name, path string, changes ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	n.t.Helper()
	onNode := v1.NodeSelectorRequirement{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{n.object.Name}}
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			Capacity:                      v1.ResourceList{v1.ResourceStorage: *resource.NewQuantity(deviceSize, resource.BinarySI)},
			PersistentVolumeSource:        v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}},
			PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
			StorageClassName:              className,
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{
				NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{onNode}}},
			}},
		},
	}
	// The changes come first, so that the watch shows no earlier state.
	for _, change := range changes {
		change(pv)
	}
	pv, err := n.api.create(pv)
	testkit.Must(n.t, err)
	return pv
}

// claimByHand creates a PV as a user does, and binds it.
func (n *testNode) claimByHand(path string, changes ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	n.t.Helper()
	return n.createPV("by-hand", path, append(changes, retain, bind)...)
}

// upstreamPV creates the PV that upstream's provisioner would create for an entry.
func (n *testNode) upstreamPV(entry string) *v1.PersistentVolume {
	n.t.Helper()
	return n.createPV(localpv.Name(entry, n.object.Name, className), n.hostPath(entry), func(pv *v1.PersistentVolume) {
		pv.Annotations = map[string]string{localpv.AnnProvisionedBy: localpv.ProvisionerName(n.object, false)}
	})
}

// add adds objects other than PVs to the API.
func (n *testNode) add(objects ...runtime.Object) {
	n.t.Helper()
	for _, object := range objects {
		testkit.Must(n.t, n.client.Tracker().Add(object))
	}
}

func (n *testNode) allRecords() []lifecycle.Record {
	return n.records.Select(func(*lifecycle.Record) bool { return true })
}
