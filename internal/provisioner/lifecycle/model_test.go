package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// A store is the API's objects for one disk. They are replaced, never modified.
type store struct {
	pv     *v1.PersistentVolume
	claims []*v1.PersistentVolumeClaim
}

// A world is one disk with its record, an API with its controllers, and an operator who has backups
// and exports. It knows the truth that the record can only approximate.
type world struct {
	t *testing.T
	store
	node    Node
	record  Record
	backups []store
	log     []string
	uids    int

	// writer is the last claim that wrote to the disk; nil if it is blank.
	writer *v1.PersistentVolumeClaim
	// mayWipe is set once the writer was deleted with the policy Delete, or a wipe was requested.
	mayWipe bool
	// handedOn is set once an operator has passed the writer's data on to any claim.
	handedOn bool
	seen     map[string]int // shared between worlds
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Fatalf("%s\nafter %s\nnode %+v, record %+v", fmt.Sprintf(format, args...), strings.Join(w.log, ", "), w.node, w.record)
}

func (w *world) uid() types.UID {
	w.uids++
	return types.UID(fmt.Sprint(w.uids))
}

func (w *world) edit(change func(*v1.PersistentVolume)) {
	w.pv = w.pv.DeepCopy()
	change(w.pv)
}

func (w *world) claim(uid types.UID) *v1.PersistentVolumeClaim {
	if i := slices.IndexFunc(w.claims, func(c *v1.PersistentVolumeClaim) bool { return c.UID == uid }); i >= 0 {
		return w.claims[i]
	}
	return nil
}

// control plays the volume controller and the scheduler.
func (w *world) control() {
	if w.pv == nil {
		return
	}
	w.edit(func(pv *v1.PersistentVolume) {
		if i := slices.IndexFunc(w.claims, func(c *v1.PersistentVolumeClaim) bool { return c.Spec.VolumeName == "" }); i >= 0 && pv.Spec.ClaimRef == nil {
			pv.Spec.ClaimRef = localpv.ClaimRef(w.claims[i])
		}
		switch claim := w.claim(localpv.ClaimUID(pv)); {
		case pv.Spec.ClaimRef == nil:
			pv.Status.Phase = v1.VolumeAvailable
		case claim == nil:
			pv.Status.Phase = v1.VolumeReleased
		default:
			pv.Status.Phase = v1.VolumeBound
			bound := claim.DeepCopy()
			bound.Spec.VolumeName = pv.Name
			w.claims = append(slices.DeleteFunc(slices.Clone(w.claims), func(c *v1.PersistentVolumeClaim) bool { return c == claim }), bound)
		}
	})
}

func (w *world) facts() Facts {
	f := disk()
	f.Node, f.Class.DirtyVolumePolicy, f.Class.AllowedSignatures = w.node, settings.Wipe, []string{"*"}
	f.Class.VolumeMode = v1.PersistentVolumeFilesystem
	f.PV, f.Record, f.History = w.pv, w.record, w.record
	if w.writer != nil {
		f.Findings = &diskprobe.Findings{Signatures: []string{"ext4"}, Content: "ext4", Digest: "ext4"}
	}
	for _, claim := range w.claims {
		if w.pv == nil && (claim.UID == w.record.ClaimUID || (claim.Spec.VolumeName == "" && w.node.Entitles(claim, w.record.Tenant()))) {
			f.Claim = claim
		}
	}
	return f
}

// settle plays the reconciler until it rests. A pod writes as soon as the kubelet lets it.
func (w *world) settle(wipeRequested bool) {
	for range 30 {
		w.control()
		if w.record.PV != "" && (w.pv == nil || !w.record.Describes(w.pv)) {
			w.record = w.record.Detach(nil)
		}
		f := w.facts()
		f.WipeRequested = wipeRequested
		switch step := Decide(f); step.Action {
		case Save:
			w.record = step.Record
			w.mayWipe = w.mayWipe || (wipeRequested && w.record.Phase == PhaseWiping)
		case Clean:
			if w.writer != nil && !w.mayWipe {
				w.fatalf("wiped the data of claim %s", w.writer.UID)
			}
			w.seen["wipe"]++
			w.writer, wipeRequested = nil, false
			w.record = w.record.Wiped(Cleaning{Proof: &Proof{}, Identity: f.Entry.Identity})
		case Create:
			w.create(f, step)
		case Withdraw, Delete:
			w.deletePV()
		case Rest:
			w.rest(step)
			return
		default:
			w.fatalf("unexpected step %+v", step)
		}
	}
	w.fatalf("it never rests")
}

func (w *world) create(f Facts, step Step) {
	w.pv = newPV("", v1.PersistentVolumeReclaimDelete, "")
	w.pv.UID, w.pv.Annotations = w.uid(), map[string]string{localpv.AnnIdentity: f.Entry.Identity.String()}
	if step.Heir != nil {
		w.seen["recovery"]++
		w.pv.Spec.ClaimRef, w.pv.Spec.PersistentVolumeReclaimPolicy = localpv.ClaimRef(step.Heir), v1.PersistentVolumeReclaimRetain
	} else if w.writer != nil {
		w.fatalf("offered the data of claim %s", w.writer.UID)
	}
	w.record = step.Record.Observe(w.pv)
}

func (w *world) deletePV() {
	if w.record.Describes(w.pv) {
		w.record = w.record.Detach(w.pv)
	}
	w.pv = nil
}

func (w *world) rest(step Step) {
	if step.Reason == ReasonStale {
		w.seen["stale"]++
	}
	if w.pv == nil || !localpv.Bound(w.pv) || Stale(w.pv, w.record, w.node) != nil {
		return
	}
	claim := w.claim(localpv.ClaimUID(w.pv))
	w.edit(func(pv *v1.PersistentVolume) { pv.Annotations[localpv.AnnLastClaim] = string(claim.UID) })
	w.record = w.record.Observe(w.pv)
	if old := w.writer; old != nil && old.UID != claim.UID && !w.handedOn && (!w.node.Standalone || old.Name != claim.Name) {
		w.fatalf("claim %s read the data of claim %s", claim.UID, old.UID)
	}
	w.writer, w.mayWipe, w.handedOn = claim, false, false
}

// act performs one step of the operator, and returns its name.
func (w *world) act(rng *rand.Rand) string {
	var backup store
	if len(w.backups) > 0 {
		backup = w.backups[rng.IntN(len(w.backups))]
	}
	current := w.pv != nil && Stale(w.pv, w.record, w.node) == nil
	switch n, name := rng.IntN(14), []string{"a", "b"}[rng.IntN(2)]; {
	case n < 3 && !slices.ContainsFunc(w.claims, func(c *v1.PersistentVolumeClaim) bool { return c.Name == name }):
		w.claims = append(slices.Clone(w.claims), &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: w.uid()}})
		return "create " + name
	case n < 6 && len(w.claims) > 0:
		gone := w.claims[rng.IntN(len(w.claims))]
		w.claims = slices.DeleteFunc(slices.Clone(w.claims), func(c *v1.PersistentVolumeClaim) bool { return c == gone })
		if w.writer != nil && w.writer.UID == gone.UID && current && w.pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimDelete {
			w.mayWipe = true
		}
		return "delete " + gone.Name
	case n == 6 && w.pv != nil:
		w.edit(func(pv *v1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
		})
		return "retain"
	case n == 7 && current && localpv.Released(w.pv):
		w.edit(func(pv *v1.PersistentVolume) { pv.Spec.ClaimRef = nil })
		w.handedOn = true
		return "pass on"
	case n == 8:
		w.store = backup // without a backup, an empty store
		return "restore"
	case n == 9 && backup.pv != nil:
		w.store = store{pv: backup.pv}
		w.edit(func(pv *v1.PersistentVolume) { pv.UID = w.uid() })
		return "reinstall and apply an export"
	case n == 10 && w.pv != nil && !localpv.Bound(w.pv):
		w.deletePV()
		return "delete the PV"
	case n == 11:
		return "wipe"
	default:
		w.backups = append(w.backups, w.store)
		return "back up"
	}
}

// TestModel checks the two promises under restores and copies of API objects: no claim reads another's
// data unless it is entitled to, and no data is wiped unless its claim was deleted or on request.
func TestModel(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(1500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		w := &world{t: t, node: Node{Standalone: seed%2 == 0}, seen: seen, log: []string{fmt.Sprint("seed ", seed)}}
		w.settle(false)
		for range 25 {
			action := w.act(rng)
			w.log = append(w.log, action)
			w.settle(action == "wipe")
		}
	}
	for _, outcome := range []string{"wipe", "recovery", "stale"} {
		if seen[outcome] < 100 {
			t.Errorf("the histories had only %d cases of %q", seen[outcome], outcome)
		}
	}
}

func TestCopyOfANode(t *testing.T) {
	for name, tc := range map[string]struct {
		node  Node
		pvID  string
		stale bool
	}{
		"its own PV, whose record is lost": {Node{ID: "a", New: true}, "a", false},
		"a PV of 0.2.0, upgraded":          {Node{ID: "a"}, "", false},
		"a PV of 0.2.0, on a new node":     {Node{ID: "b", New: true}, "", true},
		"another node's PV":                {Node{ID: "b"}, "a", true},
		"a cluster":                        {Node{}, "a", false},
	} {
		f := factsOf("released ours adopted")
		f.Node, f.PV.Annotations[localpv.AnnNodeID] = tc.node, tc.pvID
		step := Decide(f)
		for ; step.Action == Save; step = Decide(f) {
			f.Record, f.History = step.Record, step.Record
		}
		if stale := step.Reason == ReasonStale; stale != tc.stale || stale == (step.Action == Clean) {
			t.Errorf("%s: got %+v, want stale: %v", name, step, tc.stale)
		}
		f.PV, f.Class.DirtyVolumePolicy = nil, settings.Wipe
		if step := settle(t, f); tc.stale && step.State != StateHeld {
			t.Errorf("%s, once it is deleted: got %+v, want the disk held", name, step)
		}
	}
}

func TestStaleOfferNeedsNoOperator(t *testing.T) {
	for _, facts := range []string{"tenant available ours", "tenant available ours terminating"} {
		f := factsOf(facts)
		f.History = f.Record
		switch step := Decide(f); {
		case step.Code != "":
			t.Errorf("%q: problem code: got %q, want none", facts, step.Code)
		case step.State == StateFailed:
			t.Errorf("%q: the volume has failed: %+v", facts, step)
		case (step.Action == Withdraw) != (f.PV.DeletionTimestamp == nil):
			t.Errorf("%q: got %s, want a withdrawal unless the PV is terminating", facts, step.Action)
		}
	}
}
