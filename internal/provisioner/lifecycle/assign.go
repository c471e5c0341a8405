package lifecycle

import (
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A disk can leave its PV behind: it moves to another node, or is copied to a new disk. The provisioner then only
// protects the data. An assignment is the operator's decision that the claim is to have the disk at its new place.

// An Owner is a PV of another node whose data may be on a volume; see [diskprobe.Identity.ReappearsAs].
type Owner struct {
	PV *v1.PersistentVolume
	// Identity is the one in the PV's annotation.
	Identity diskprobe.Identity
	// InService is set if the PV's Node is ready, and does not report the PV's disk as missing.
	InService bool
}

// HasUnknownData reports whether the volume needs [Sharing.Owners] before it is offered or wiped. It needs Findings.
func (f Facts) HasUnknownData() bool { return !f.looksUntouched() && f.hazards() == nil }

// Owner returns the owner for whose claim the volume is withheld, or nil.
//
// An owner whose disk is missing always counts. One that is in service counts too, because its node may not have
// noticed yet, unless the serial number shows this volume to be a copy. Several owners in service show that
// the identifier is a template's.
func (f Facts) Owner() *Owner {
	if i := slices.IndexFunc(f.Owners, func(o Owner) bool { return !o.InService }); i >= 0 {
		return &f.Owners[i]
	}
	if len(f.Owners) == 1 && !f.Owners[0].Identity.HasOtherSerial(f.Entry.Identity) {
		return &f.Owners[0]
	}
	return nil
}

// candidates returns the owners whose data the volume may have. A serial number outweighs a UUID, which a copy has too.
func (f Facts) candidates() []Owner {
	bySerial := slices.DeleteFunc(slices.Clone(f.Owners), func(o Owner) bool { return !o.Identity.HasSerialOf(f.Entry.Identity) })
	if len(bySerial) > 0 {
		return bySerial
	}
	return f.Owners
}

// isAmbiguous reports whether the identity of a volume with owners does not show whose data it has. An identifier that
// several disks share withholds a volume, but selects no claim.
func (f Facts) isAmbiguous() bool {
	candidates := f.candidates()
	return len(candidates) > 1 || candidates[0].Identity.MayBeTwinOf(f.Entry.Identity)
}

// Withheld returns the step for a volume that has an [Facts.Owner].
func (f Facts) Withheld() Step {
	if f.isAmbiguous() {
		var claims []string
		for _, o := range f.candidates() {
			claims = append(claims, localpv.ClaimName(o.PV))
		}
		step := rest(StateInUse, ReasonNotOffered, "may be the disk of claim %s from another node, but several disks have this identity", brief.List(claims, " or "))
		step.Hint = shellword.Remedyf("find out from its content which claim's data it has, and run %q with that claim; if you no longer need the data, delete the claim and then its PersistentVolume",
			f.Node.VolumeCommand("assign", f.Path, "NAMESPACE/CLAIM"))
		return step
	}

	o := f.candidates()[0]
	claim := localpv.ClaimName(o.PV)
	step := rest(StateInUse, ReasonNotOffered, "has the identity of the disk of claim %s, whose PersistentVolume %s is on another node", claim, o.PV.Name)
	switch {
	case o.InService:
		step.Message += ", which does not report that disk as missing"
		step.Hint = "if the disk has moved, wait until that node reports it; if this is another disk, give it a UUID or serial number of its own, or erase it yourself"
	case localpv.Released(o.PV):
		step.Hint = shellword.Remedyf("the claim was deleted, and its data is retained; if you no longer need the data, %s", f.Node.DeleteRetainedHint(o.PV))
	default:
		step.Hint = shellword.Remedyf("to give the claim this disk, run %q; if you no longer need the data, delete the claim and then its PersistentVolume",
			f.Node.VolumeCommand("assign", f.Path, claim))
	}
	return step
}

// copyHint returns the remedy for a bound PV whose path leads to what may be a copy of its volume, and otherwise "".
func copyHint(f Facts, recorded diskprobe.Identity) shellword.Remedy {
	if stateOf(f.PV) != StateBound || f.OriginalPath != "" || !recorded.MayBeCopiedTo(f.Entry.Identity) {
		return ""
	}
	return shellword.Remedyf("check whether this disk has the claim's current data, as a clone does; if so, run %q, which erases nothing",
		f.Node.VolumeCommand("assign", f.Path, localpv.ClaimName(f.PV)))
}

// An Assignment is the records with which a claim has a volume.
type Assignment struct {
	// Original, if not nil, is a new record that protects the disk of which the volume is a copy. It is saved first.
	Original *Record
	// Record replaces Facts.Record.
	Record Record
}

// Assign returns the assignment of the volume of f to the claim NAMESPACE/NAME, or nil if the claim has the volume
// already. f needs Findings and, without a PV, Owners.
func (s Survey) Assign(f Facts, claim string) (*Assignment, error) {
	if f.PV != nil {
		return s.assignCopy(f, claim)
	}
	if pending := f.Record.Replaces; pending != nil && localpv.ClaimName(pending) == claim {
		return nil, nil
	}
	candidates := f.candidates()
	i := slices.IndexFunc(candidates, func(o Owner) bool { return localpv.ClaimName(o.PV) == claim && localpv.Bound(o.PV) })
	if i < 0 {
		return nil, errors.New("no bound PersistentVolume of that claim on another node has its identity; link a copy from this node at the path of the original")
	}

	owner := candidates[i]
	switch class := owner.PV.Spec.StorageClassName; {
	case owner.InService:
		return nil, fmt.Errorf("the node of PersistentVolume %s is ready, and does not report its disk as missing; remove the disk there first", owner.PV.Name)
	case !localpv.Discovered(owner.PV):
		return nil, fmt.Errorf("PersistentVolume %s was not created by a provisioner; recreate it for this node yourself", owner.PV.Name)
	case class != f.ClassName:
		return nil, fmt.Errorf("it is in class %q; put it in the discovery directory of the claim's class %q", f.ClassName, class)
	case f.StorageClass == nil:
		return nil, fmt.Errorf("StorageClass %q does not exist", class)
	case f.hazards() != nil:
		return nil, f.hazards()
	}
	if err := s.checkAssignable(f, owner.PV, owner.Identity); err != nil {
		return nil, err
	}
	r := f.record().surrendered(f.Entry.Identity).used().withClaimOf(owner.PV)
	r.Retain = true // until the new PV says otherwise
	r.Replaces = owner.PV
	r.Unproven = f.isAmbiguous() // The operator may have mistaken another claim's disk for this one's.
	return &Assignment{Record: r}, nil
}

// assignCopy is Assign for a volume that is at the path of the claim's PV.
func (s Survey) assignCopy(f Facts, claim string) (*Assignment, error) {
	original := expectedIdentity(f)
	switch stale := Stale(f.PV, f.History, f.Node); {
	case localpv.Released(f.PV):
		return nil, fmt.Errorf("it still has the released PersistentVolume %s; set that to Retain, and delete it", f.PV.Name)
	case !localpv.Bound(f.PV) || localpv.ClaimName(f.PV) != claim:
		return nil, fmt.Errorf("its PersistentVolume %s is not bound to that claim", f.PV.Name)
	case stale != nil:
		return nil, fmt.Errorf("its PersistentVolume %s %w", f.PV.Name, stale)
	case original.Compare(f.Entry.Identity) == diskprobe.Same:
		return nil, nil
	case f.OriginalPath != "":
		return nil, fmt.Errorf("the claim's disk is at %q; put it back, or remove that entry", f.OriginalPath)
	}
	if err := s.checkAssignable(f, f.PV, original); err != nil {
		return nil, err
	}

	a := &Assignment{Record: f.record().Observe(f.PV)}
	a.Record.Identity = f.Entry.Identity
	a.Record.Unproven = false
	if original.HasOtherSerial(f.Entry.Identity) {
		// Without a record, the class's policy could offer or wipe the original if it returns.
		former := Record{Path: f.Path, Class: f.Class, Root: f.Record.Root}
		a.Original = new(former.preserving(original, "has the data that claim "+claim+" had before it got a copy"))
	}
	return a, nil
}

// checkAssignable returns an error if there is evidence that the volume of f does not have the data of the claim of pv,
// which was on the volume original.
func (s Survey) checkAssignable(f Facts, pv *v1.PersistentVolume, original diskprobe.Identity) error {
	found := f.Entry.Identity
	other := slices.IndexFunc(s.Claimed, func(r Record) bool {
		// A released claim's record may be from before the disk went to another node.
		isOutdated := f.PV == nil && r.PV == "" && r.Released && original.FilesystemUUID != ""
		return r.ClaimUID != localpv.ClaimUID(pv) && !isOutdated && (r.Identity.Resembles(found) || r.Identity.InPlace(found))
	})
	switch {
	case other >= 0:
		return fmt.Errorf("it has the data of claim %s", s.Claimed[other].Claim)
	case len(f.Conflicts) > 0:
		return fmt.Errorf("it %s", f.Conflicts[0])
	case f.ConflictsErr != nil:
		return f.ConflictsErr
	case f.Findings.Empty:
		return errors.New("it is empty; if the claim's data is lost, delete the claim and then its PersistentVolume")
	case !original.MayBeCopiedTo(found):
		return fmt.Errorf("it is %s, which is neither the claim's %s nor a copy of it", found.Describe(), original.Describe())
	}
	return nil
}
