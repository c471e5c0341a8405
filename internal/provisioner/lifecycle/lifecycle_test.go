package lifecycle

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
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

func TestUnobservedDeletionRestartsWipe(t *testing.T) {
	pv := newPV("Released", "Delete", "1")
	r := Record{Checkpoint: cleaner.Checkpoint{Plan: "plan", Offset: 1 << 20}, DirtyDigest: "ext4"}.Observe(pv)
	if got := r.Detach(pv); got.Checkpoint != r.Checkpoint || got.DirtyDigest != r.DirtyDigest {
		t.Errorf("after an observed deletion: got %+v, want the progress retained", got)
	}
	if got := r.Detach(nil); got.Checkpoint != (cleaner.Checkpoint{}) || got.DirtyDigest != "" {
		t.Errorf("after an unobserved deletion: got %+v, want no progress", got)
	}
}

func TestRootOfUsedMountPointIsNotRecorded(t *testing.T) {
	for _, facts := range []string{"mount requested", "mount Wipe", "mount clean requested"} {
		f := factsOf(facts)
		f.Findings = &diskprobe.Findings{Content: "files", Digest: "files", Root: &diskprobe.RootAttributes{}}
		f.Record = f.record()
		if r := Decide(f).Record; r.Phase != PhaseWiping || r.Root != nil {
			t.Errorf("%q: got phase %q and root %v, want %q and none", facts, r.Phase, r.Root, PhaseWiping)
		}
	}
}

func disk() Facts {
	id := diskprobe.Identity{Kind: diskprobe.Block, Size: size, Serial: "A", Boot: "1", Sequence: "1"}
	return Facts{
		Entry:  diskprobe.Entry{Kind: id.Kind, Size: size, Identity: id},
		Record: Record{Identity: id}, Class: settings.Class{DirtyVolumePolicy: settings.Hold},
		StorageClass: &storagev1.StorageClass{}, Findings: &diskprobe.Findings{Empty: true, Digest: "empty"},
	}
}

// settle returns the first step that is not a save.
func settle(t *testing.T, f Facts) Step {
	t.Helper()
	for range 6 {
		step := Decide(f)
		if step.Action != Save && step.Action != ResetRoot {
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
	"read-only":   func(f *Facts) { f.Entry.ReadOnly = true },
	"fs-failed":   func(f *Facts) { f.Entry.FilesystemFailed = true },
	"dataset": func(f *Facts) {
		id := diskprobe.Identity{Kind: diskprobe.Filesystem, FSType: "zfs", FSID: "1"}
		f.Entry.Kind, f.Entry.Identity, f.Record.Identity = id.Kind, id, id
	},
	"for-readers": func(f *Facts) {
		f.Class.AccessMode = v1.ReadOnlyMany
		if f.PV != nil {
			f.PV.Spec.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany}
		}
	},
	"shrunk": func(f *Facts) { f.Entry.Size /= 2 },
	"ext4": func(f *Facts) {
		f.Findings = &diskprobe.Findings{Signatures: []string{"ext4"}, Content: "ext4", Filesystem: "ext4", Digest: "ext4"}
	},
	"root":        func(f *Facts) { f.Findings.Hazards = []diskprobe.Hazard{{Kind: diskprobe.SystemDisk}} },
	"unproven":    func(f *Facts) { f.Record.Unproven = true },
	"unaccounted": func(f *Facts) { f.Unaccounted = "other" },
	"no-id":       func(f *Facts) { f.Entry.Identity.Serial, f.Record.Identity.Serial = "", "" },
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

	"pod": func(f *Facts) {
		f.Usage.Hazards = []diskprobe.Hazard{{Kind: diskprobe.InUse, Pod: true}}
		f.Findings.Hazards = f.Usage.Hazards
	},
	"pod-dir":      func(f *Facts) { f.Usage.Pod = "uid" },
	"pods-visible": func(f *Facts) { f.Usage.PodsVisible = true },
	"mounted":      func(f *Facts) { f.Usage.Hazards = []diskprobe.Hazard{{Kind: diskprobe.InUse}} },
	"on-root-disk": func(f *Facts) { f.Usage.Hazards = []diskprobe.Hazard{{Kind: diskprobe.SystemDisk}} },
	"unchecked":    func(f *Facts) { f.CheckErr = diskprobe.ErrTimeout },
	"offered": func(f *Facts) {
		f.Record.Phase, f.Record.Offer = PhaseOffered, &Offer{Digest: "empty", Policy: "Delete"}
	},
	"just-bound": func(f *Facts) { f.JustBound = true },
	"written": func(f *Facts) {
		f.Record.Writes, f.Findings.Writes = diskprobe.WriteCounter{Epoch: "1"}, diskprobe.WriteCounter{Epoch: "1", Sectors: 8}
	},
	"rebooted": func(f *Facts) {
		f.Record.Writes, f.Findings.Writes = diskprobe.WriteCounter{Epoch: "1", Sectors: 8}, diskprobe.WriteCounter{Epoch: "2"}
	},
	"old-proof":     func(f *Facts) { f.Record.Proof = &Proof{Method: "discard", Content: "ext4"} },
	"old-mkfs":      func(f *Facts) { f.Record.Proof = &Proof{Method: "mkfs", Content: "ext4"} },
	"other-mkfs":    func(f *Facts) { f.Record.Proof = &Proof{Method: "mkfs", Content: "ext4", Digest: "other"} },
	"class-retains": func(f *Facts) { f.StorageClass.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain) },
	"pv-retains":    func(f *Facts) { f.PV.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain },
	"from-class":    func(f *Facts) { f.Record.Offer.Policy = v1.PersistentVolumeReclaimRetain },
	"no-patch":      func(f *Facts) { f.PatchDenied = true },
	"pool":          func(f *Facts) { f.Conflicts = []Conflict{{Pool: true}} },
	"was-shared":    func(f *Facts) { f.SharedRetained = true },
	"long":          func(f *Facts) { f.ProblemAge = time.Hour },
	"on-purpose":    func(f *Facts) { f.PV.Annotations = map[string]string{localpv.AnnSkipIdentityCheck: "true"} },
	"attached":      func(f *Facts) { f.OriginalAttached = true },
	"blank":         func(f *Facts) { f.ReplacementBlank = true },

	"unresolved": func(f *Facts) { f.ConflictsErr = diskprobe.ErrTimeout },
	"ours":       func(f *Facts) { f.PV.Annotations = map[string]string{localpv.AnnIdentity: f.Entry.Identity.String()} },
	"tenant":     func(f *Facts) { f.Record.Phase, f.Record.Claim, f.Record.ClaimUID = PhaseUsed, "ns/a", "1" },
	"ephemeral":  func(f *Facts) { f.Record.Ephemeral = true },
	"heir": func(f *Facts) {
		f.Class.VolumeMode, f.Claim = v1.PersistentVolumeFilesystem, &v1.PersistentVolumeClaim{}
	},
	"too-large": func(f *Facts) {
		f.Claim.Spec.Resources.Requests = v1.ResourceList{v1.ResourceStorage: *localpv.Capacity(2 * size)}
	},
	"last-wipe": func(f *Facts) { f.PV.Annotations[localpv.AnnLastWipe] = "{}" },
	"old-wipefs": func(f *Facts) {
		f.Record.Proof, f.Findings = &Proof{Method: "command", Content: "data"}, &diskprobe.Findings{Content: "data", Digest: "data"}
	},
}

func factsOf(words string) Facts {
	f := disk()
	for word := range strings.FieldsSeq(words) {
		changes[word](&f)
	}
	return f
}

func TestDecide(t *testing.T) {
	const held = "rest has data VolumeNotOffered"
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

		"tenant ext4 Wipe allow-all": held,
		"unsure ext4 Wipe allow-all": held,
		"tenant ext4 ephemeral":      "clean cleaning",
		"tenant ext4 heir":           "create bound",
		"tenant ext4 heir too-large": held,

		"clean retain Wipe":                "create offered",
		"clean retain ext4 Wipe allow-all": held,

		"available":               "rest offered",
		"available dead":          "rest offered",
		"available dead long":     "withdraw vanished VolumeVanished",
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

		"released pod":        "rest released VolumeInUse",
		"released pod-dir":    "rest released VolumeInUse",
		"released unchecked":  "rest released",
		"released pool":       "rest failed VolumeFailedDelete",
		"released was-shared": "rest has data VolumePreserved",
		"wiping pod":          "rest in use VolumeInUse",

		"no-id":                      "create offered",
		"no-id block-class":          "rest failed VolumeNotOffered",
		"no-id block-class volatile": "create offered",
		"no-id available block-pv":   "withdraw offered VolumeWithdrawn",
		"no-id bound block-pv":       "rest bound",

		"bound unproven":              "rest bound",
		"released unproven":           "rest failed VolumeUnidentified",
		"released unproven requested": "clean cleaning",
		"wiping unproven":             "rest failed VolumeUnidentified",
		"wiping unproven requested":   "clean cleaning",
		"unsure unproven":             "rest failed VolumeUnidentified",

		"unaccounted":                              "create offered",
		"unaccounted ext4 requested":               "rest in use VolumeNotOffered",
		"unaccounted ext4 Wipe allow-all":          "rest in use VolumeNotOffered",
		"unaccounted ext4 Offer allow-all":         "rest in use VolumeNotOffered",
		"unaccounted lookalike requested":          "rest in use VolumeNotOffered",
		"unaccounted released anonymous requested": "rest failed VolumeUnidentified",
		"unaccounted released unproven requested":  "rest failed VolumeUnidentified",
		"unaccounted wiping unproven requested":    "rest failed VolumeUnidentified",

		"clean written":         held,
		"clean rebooted":        "create offered",
		"clean ext4 old-proof":  held,
		"clean ext4 old-mkfs":   "create offered",
		"clean ext4 other-mkfs": held,

		"read-only": "rest failed VolumeNotOffered",
		"read-only for-readers ext4 Offer allow-all": "create offered",
		"available read-only":                        "withdraw offered VolumeWithdrawn",
		"available read-only for-readers":            "rest offered",
		"bound read-only":                            "rest bound VolumeReadOnly",
		"bound fs-failed":                            "rest bound VolumeReadOnly",
		"bound read-only for-readers":                "rest bound",
		"bound read-only replaced long":              "rest failed VolumeReplaced",
		"released read-only for-readers":             "rest failed VolumeFailedDelete",

		"available shrunk":         "withdraw offered VolumeShrunk",
		"available shrunk dataset": "rest offered",
		"bound shrunk":             "rest bound VolumeShrunk",
		"bound shrunk dataset":     "rest bound",

		"released unresolved": "rest released",
		"wiping unresolved":   "rest in use",
		"unresolved":          "create offered",

		"available ours":                "rest offered",
		"available ours ext4":           "withdraw offered VolumeWithdrawn",
		"available ours ext4 Offer":     "rest offered",
		"available ours ext4 old-mkfs":  "rest offered",
		"available ours ext4 last-wipe": "rest offered",
		"available old-wipefs":          "withdraw offered VolumeWithdrawn",
		"available old-wipefs block-pv": "rest offered",
		"clean old-wipefs":              held,
		"clean old-wipefs block-class":  "create offered",

		"available offered ext4":         "withdraw offered VolumeWithdrawn",
		"available offered written":      "withdraw offered VolumeWithdrawn",
		"available offered mounted":      "withdraw offered VolumeWithdrawn",
		"available offered on-root-disk": "withdraw offered VolumeWithdrawn",
		"available offered pool":         "withdraw offered VolumeWithdrawn",
		"available offered rebooted":     "rest offered",
		"available ext4":                 "rest offered",
		"available on-root-disk":         "rest offered VolumeWipeBlocked",
		"bound on-root-disk":             "rest bound VolumeWipeBlocked",
		"bound dead":                     "rest bound",

		"bound offered pods-visible mounted":                 "rest bound VolumePreserved Retain",
		"bound offered pods-visible just-bound ext4":         "rest bound VolumePreserved Retain",
		"bound offered pods-visible just-bound ext4 pod":     "rest bound",
		"bound offered pods-visible just-bound ext4 pod-dir": "rest bound",
		"bound offered pods-visible ext4":                    "rest bound",
		"bound offered just-bound ext4":                      "rest bound",
		"released offered pods-visible mounted":              "rest has data VolumePreserved Retain",
		"released offered pods-visible mounted requested":    "clean cleaning",

		"available offered class-retains":          "rest offered  Retain",
		"available offered class-retains no-patch": "withdraw offered VolumeWithdrawn",
		"available used class-retains reserved":    "rest offered  Retain",
		"available offered pv-retains from-class":  "rest offered  Delete",
		"available offered pv-retains":             "rest offered",
		"available pv-retains":                     "rest offered",
		"bound offered class-retains":              "rest bound VolumePreserved Retain",
		"bound used class-retains":                 "rest bound",

		"released replaced":                   "rest failed VolumeReplaced",
		"released replaced long":              "verify failed VolumeReplaced",
		"released replaced long blank":        "withdraw released VolumeWithdrawn",
		"released replaced long mount":        "withdraw released VolumeWithdrawn",
		"released replaced long ext4":         "rest failed VolumeReplaced",
		"released replaced long blank shared": "rest failed VolumeReplaced",
		"retained replaced long blank":        "rest failed VolumeReplaced",
		"bound replaced long":                 "report loss failed VolumeLost",
		"bound replaced":                      "rest failed VolumeReplaced",
		"bound replaced long on-purpose":      "rest failed VolumeReplaced",
		"bound replaced long attached":        "rest failed VolumeReplaced",
		"bound replaced long ext4":            "rest failed VolumeReplaced",
		"bound replaced long on-root-disk":    "rest failed VolumeReplaced",
		"bound anonymous long":                "rest failed VolumeUnidentified",
		"bound gone long":                     "rest vanished VolumeVanished",
	} {
		step := settle(t, factsOf(facts))
		if got := strings.TrimSpace(fmt.Sprintf("%s %s %s %s", step.Action, step.State, step.Reason, step.Policy)); got != want {
			t.Errorf("%q: %s (%s), want %s", facts, got, step.Message, want)
		}
	}
}

// TestInvariants tries every combination of facts about a device.
func TestInvariants(t *testing.T) {
	all := []string{""}
	for _, choice := range []string{
		"available bound released retained recycled failed", "clean used unsure wiping", "retain",
		"gone replaced anonymous shrunk", "ext4", "shared pod", "Wipe Offer", "allow-all", "requested",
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
		action := settle(t, f).Action
		hasData := has("used", "unsure")
		isRetainedWithoutPV := f.PV == nil && hasData && has("retain")
		for rule, isBroken := range map[string]bool{
			"a volume that is claimed, retained or failed rests":       has("bound", "retained", "recycled", "failed") && action != Rest,
			"only a clean and unused volume is offered":                (hasData || has("wiping", "shared", "gone", "pod")) && action == Create,
			"a volume that is missing, offered or in use is not wiped": has("shared", "gone", "available", "pod") && action == Clean,
			"a replaced disk of a released PV rests":                   has("released") && has("replaced") && action != Rest,
			"retained data is wiped only on request":                   isRetainedWithoutPV && !has("requested") && action != Rest,
			"no PV is deleted before a wipe":                           action == Delete,
		} {
			if isBroken {
				t.Errorf("%q: got %s, but %s", facts, action, rule)
			}
		}
	}
}
