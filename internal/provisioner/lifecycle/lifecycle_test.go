package lifecycle

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

const size = 1 << 30

func newPV(phase v1.PersistentVolumePhase, policy v1.PersistentVolumeReclaimPolicy, claim types.UID) *v1.PersistentVolume {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "uid"}}
	pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = phase, policy
	pv.Spec.Capacity = v1.ResourceList{v1.ResourceStorage: *localpv.Capacity(size)}
	if claim != "" {
		pv.Spec.ClaimRef = &v1.ObjectReference{UID: claim}
	}
	return pv
}

// TestPhases follows the drawing above Phase.
func TestPhases(t *testing.T) {
	seen := map[string]*v1.PersistentVolume{
		"available": newPV("Available", "Delete", ""),
		"binding":   newPV("Available", "Delete", "1"),
		"bound":     newPV("Bound", "Delete", "1"),
		"released":  newPV("Released", "Delete", "1"),
		"retained":  newPV("Released", "Retain", "1"),
		"released2": newPV("Released", "Delete", "2"),
	}
	for _, tc := range []struct {
		story string
		want  Phase
	}{
		{"available", PhaseOffered},
		{"available binding", PhaseUsed},
		{"bound released", PhaseWiping},
		{"released wiped released", PhaseWiped},
		{"released wiped deleted", PhaseClean},
		{"released wiped deleted available", PhaseOffered},
		{"available deleted", PhaseClean},
		{"available lost", PhaseUnsure},
		{"released wiped lost", PhaseUnsure},
		{"released retained", PhaseUsed},
		{"released bound", PhaseUsed},
		{"released available", PhaseWiping},
		{"released wiped released2", PhaseWiping},
		{"released lost", PhaseWiping},
		{"released deleted wiped", PhaseClean},
		{"bound lost", PhaseUsed},
		{"retained available deleted", PhaseUsed},
	} {
		var r Record
		var last *v1.PersistentVolume
		for event := range strings.FieldsSeq(tc.story) {
			switch event {
			case "wiped":
				r = r.Wiped(Cleaning{Proof: &Proof{}})
			case "deleted":
				r = r.Detach(last)
			case "lost":
				r = r.Detach(nil)
			default:
				last = seen[event]
				r = r.Observe(last)
			}
		}
		if r.Phase != tc.want {
			t.Errorf("%s: %s, want %s", tc.story, r.Phase, tc.want)
		}
	}
}

func disk() Facts {
	id := diskprobe.Identity{Kind: diskprobe.Block, Size: size, Serial: "A", Boot: "1", Sequence: "1"}
	return Facts{
		Entry:  diskprobe.Entry{Kind: id.Kind, Size: size, Identity: id},
		Record: Record{Identity: id}, Class: settings.Class{DirtyVolumePolicy: settings.Hold},
		StorageClass: &storagev1.StorageClass{}, Findings: &diskprobe.Findings{Empty: true},
	}
}

// settle returns the first step that is not a save.
func settle(t *testing.T, f Facts) Step {
	t.Helper()
	for range 4 {
		step := Decide(f)
		if step.Action != Save {
			return step
		}
		f.Record = step.Record
	}
	t.Fatalf("saves for ever: %+v", f)
	return Step{}
}

var changes = map[string]func(*Facts){
	"available":   func(f *Facts) { f.PV = newPV("Available", "Delete", "") },
	"bound":       func(f *Facts) { f.PV = newPV("Bound", "Delete", "1") },
	"released":    func(f *Facts) { f.PV = newPV("Released", "Delete", "1") },
	"retained":    func(f *Facts) { f.PV = newPV("Released", "Retain", "1") },
	"recycled":    func(f *Facts) { f.PV = newPV("Released", "Recycle", "1") },
	"odd-policy":  func(f *Facts) { f.PV = newPV("Released", "Odd", "1") },
	"failed":      func(f *Facts) { f.PV = newPV("Failed", "Delete", "1") },
	"reserved":    func(f *Facts) { f.PV.Spec.ClaimRef = &v1.ObjectReference{Name: "later"} },
	"terminating": func(f *Facts) { f.PV.DeletionTimestamp = &metav1.Time{} },
	"block-pv":    func(f *Facts) { f.PV.Spec.VolumeMode = new(v1.PersistentVolumeBlock) },
	"garbled":     func(f *Facts) { f.PV.Annotations = map[string]string{localpv.AnnIdentity: "?"} },
	"adopted":     func(f *Facts) { f.Record = Record{} },
	"gone":        func(f *Facts) { f.Entry = diskprobe.Entry{Err: fs.ErrNotExist} },
	"dead":        func(f *Facts) { f.Entry = diskprobe.Entry{Err: diskprobe.ErrTimeout} },
	"replaced":    func(f *Facts) { f.Entry.Identity.Serial = "B" },
	"anonymous":   func(f *Facts) { f.Entry.Identity.Serial, f.Entry.Identity.Boot = "", "2" },
	"volatile":    func(f *Facts) { f.Entry.Identity.Volatile, f.Record.Identity.Volatile = true, true },
	"mount":       func(f *Facts) { f.Entry.Kind = diskprobe.Filesystem },
	"shrunk":      func(f *Facts) { f.Entry.Size /= 2 },
	"ext4":        func(f *Facts) { f.Findings = &diskprobe.Findings{Signatures: []string{"ext4"}, Content: "ext4"} },
	"root":        func(f *Facts) { f.Findings.Hazards = []diskprobe.Hazard{{Kind: diskprobe.SystemDisk}} },
	"lookalike":   func(f *Facts) { f.Lookalike = "/other" },
	"exposed":     func(f *Facts) { f.WasExposed = true },
	"shared":      func(f *Facts) { f.Conflicts = []Conflict{{PV: newPV("Bound", "Delete", "2")}} },
	"clean":       func(f *Facts) { f.Record.Phase = PhaseClean },
	"used":        func(f *Facts) { f.Record.Phase = PhaseUsed },
	"unsure":      func(f *Facts) { f.Record.Phase = PhaseUnsure },
	"wiping":      func(f *Facts) { f.Record.Phase = PhaseWiping },
	"retain":      func(f *Facts) { f.Record.Retain = true },
	"block-class": func(f *Facts) { f.Class.VolumeMode = v1.PersistentVolumeBlock },
	"allow-root":  func(f *Facts) { f.Class.Allow = []diskprobe.HazardKind{diskprobe.SystemDisk} },
	"allow-all":   func(f *Facts) { f.Class.AllowedSignatures = []string{"*"} },
	"Wipe":        func(f *Facts) { f.Class.DirtyVolumePolicy = settings.Wipe },
	"Offer":       func(f *Facts) { f.Class.DirtyVolumePolicy = settings.Offer },
	"requested":   func(f *Facts) { f.WipeRequested = true },
}

func factsOf(words string) Facts {
	f := disk()
	for word := range strings.FieldsSeq(words) {
		changes[word](&f)
	}
	return f
}

func TestDecide(t *testing.T) {
	const held = "rest foreign data VolumeNotOffered"
	for facts, want := range map[string]string{
		"":                     "create offered",
		"Wipe":                 "clean cleaning",
		"clean Wipe":           "create offered",
		"clean ext4":           held,
		"ext4 Wipe":            held,
		"ext4 Wipe allow-all":  "clean cleaning",
		"ext4 Offer allow-all": "create offered",
		"lookalike Wipe":       held,
		"lookalike requested":  "clean cleaning",
		"unsure":               "clean cleaning",
		"unsure ext4":          held,
		"unsure retain":        held,
		"used mount":           "create offered",
		"mount block-class":    "rest ignored VolumeNotOffered",
		"dead":                 "rest failed VolumeNotOffered",
		"root requested":       "rest system VolumeNotOffered",
		"root allow-root":      "create offered",

		"clean retain Wipe":                "create offered",
		"clean retain ext4 Wipe allow-all": held,

		"available":               "rest offered",
		"available dead":          "withdraw vanished VolumeVanished",
		"available reserved gone": "rest vanished VolumeVanished",
		"available replaced":      "withdraw failed VolumeReplaced",
		"available exposed":       "withdraw offered VolumeWithdrawn",

		"bound anonymous":              "rest failed VolumeUnidentified",
		"bound anonymous volatile":     "rest bound",
		"bound adopted block-pv mount": "rest failed VolumeUnidentified",

		"released":                     "clean cleaning",
		"released terminating":         "rest released",
		"released anonymous":           "rest failed VolumeUnidentified",
		"released anonymous requested": "clean cleaning",
		"released anonymous volatile":  "withdraw failed VolumeReplaced",
		"released adopted":             "clean cleaning",
		"released adopted shrunk":      "rest failed VolumeUnidentified",
		"released adopted garbled":     "rest failed VolumeUnidentified",
		"recycled":                     "rest released VolumeUnsupportedReclaimPolicy",
		"odd-policy":                   "rest released VolumeUnknownReclaimPolicy",
		"failed":                       "rest failed",
	} {
		step := settle(t, factsOf(facts))
		if got := strings.TrimSpace(fmt.Sprintf("%s %s %s", step.Action, step.State, step.Reason)); got != want {
			t.Errorf("%q: %s (%s), want %s", facts, got, step.Message, want)
		}
	}
}

// TestInvariants tries every combination of facts about a device.
func TestInvariants(t *testing.T) {
	all := []string{""}
	for _, choice := range []string{
		"available bound released retained recycled failed", "clean used unsure wiping", "retain",
		"gone replaced anonymous shrunk", "ext4", "shared", "Wipe Offer", "allow-all", "requested",
	} {
		for _, facts := range all {
			for word := range strings.FieldsSeq(choice) {
				all = append(all, facts+" "+word)
			}
		}
	}
	for _, facts := range all {
		has := func(words ...string) bool {
			return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(facts+" ", " "+w+" ") })
		}
		f := factsOf(facts)
		switch action := settle(t, f).Action; {
		case has("bound", "retained", "recycled", "failed") && action != Rest,
			has("used", "unsure", "wiping", "shared", "gone") && action == Create,
			has("shared", "gone", "available") && action == Clean,
			has("released") && has("replaced") && action != Rest,
			f.PV == nil && has("used", "unsure") && has("retain") && !has("requested") && action != Rest,
			action == Delete: // nothing here was wiped
			t.Errorf("%q: %s", facts, action)
		}
	}
}
