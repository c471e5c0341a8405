package backupfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// A Placement says what became of a new backup, and of the file that had its name.
type Placement struct {
	// File is the new backup; "" if it was written to a stream.
	File string
	// Former is the earlier file, under its own name or a new name, if that file was retained.
	Former string
	// Why is the reason for retaining the earlier file. It is a clause that can follow the word "because".
	Why string
}

// A successor is a new backup that may replace an earlier backup file. It also has the facts about the
// node that decide whether the earlier file is still needed.
type successor struct {
	archive.Index
	// withVolumes indicates that the data of claims was requested, and claims says of which.
	withVolumes bool
	claims      archive.Selection
	objects     claimdata.Objects
	targets     []coverage.Target
	// unreadable are the excluded claims whose data is not there.
	unreadable []string
	// hasIntactCopy is [claimdata.Gate.HasIntactCopy].
	hasIntactCopy func(*claimdata.Volume) bool
	// restoreUnfinished indicates that a restore of the node or of some claims must be repeated.
	restoreUnfinished bool
}

// A verdict says whether a backup may replace an earlier one.
type verdict int

const (
	// replace means that the earlier backup cannot have the only copy of anything.
	replace verdict = iota
	// renameFormer means that the new backup is as complete as it can be, but the earlier backup may have the
	// last copy of some data. The earlier backup gets a name with its date, so this happens only once.
	renameFormer
	// writeBeside means that the new backup lacks data which the earlier backup has, or that a restore needs
	// the earlier backup. The new backup gets a name with its date, so that the name which a restore will use
	// stays with the better backup.
	writeBeside
)

// compare returns the verdict on replacing former by next, and its reason.
func compare(former archive.Index, next successor) (_ verdict, why string) {
	if next.restoreUnfinished {
		return writeBeside, `a restore has not finished, and may need it (see "holdfast status")`
	}
	otherStore := former.StoreUID != "" && former.StoreUID != next.StoreUID

	var lacking, superseded []string
	for _, old := range former.AllVolumes() {
		switch compareClaim(former, next, old, otherStore) {
		case writeBeside:
			lacking = append(lacking, old.Claim)
		case renameFormer:
			superseded = append(superseded, old.Claim)
		case replace:
		}
	}

	switch {
	case len(lacking) > 0:
		return writeBeside, "it has data of these volumes, and the new backup has none: " + strings.Join(lacking, ", ")
	case len(superseded) > 0:
		return renameFormer, "it may have the last copy of earlier data of these volumes: " + strings.Join(superseded, ", ")
	case otherStore, former.ID != next.ID:
		return renameFormer, "it is of another node, or of a store that has been emptied since"
	default:
		return replace, ""
	}
}

// compareClaim returns the verdict for one volume of the former backup. otherStore indicates that the two
// backups are of different stores.
func compareClaim(former archive.Index, next successor, old *claimdata.Volume, otherStore bool) verdict {
	if current := next.Volume(old.Claim); current != nil {
		if !hasSameData(old, current) || hasNewMount(former, next.Index, old.Claim) {
			return renameFormer
		}
		return replace
	}

	// The new backup lacks the claim. The verdict depends on the reason.
	if !next.withVolumes || otherStore {
		return writeBeside
	}

	target := slices.IndexFunc(next.targets, func(t coverage.Target) bool { return t.Claim == old.Claim })
	if target < 0 && next.objects.Claim(old.Claim) == nil {
		// A claim that is absent from a restored store was not deleted: it may just be newer than that store.
		wasRestored := former.StoreRestored != next.StoreRestored
		if wasRestored || !next.isSafeToDrop(old) {
			return renameFormer
		}
		return replace
	}

	if target >= 0 && next.targets[target].IsExcluded() {
		return renameFormer
	}
	if next.claims.Has(old.Claim) {
		return writeBeside // The claim was selected, and could not be read.
	}

	// The claim was not selected. Its earlier copy may be dropped only if the operator has excluded the claim
	// by name, which --claim does not do, and the claim's data is still there.
	isExcludedByName := slices.Contains(next.claims.Except, old.Claim)
	isUnreadable := slices.Contains(next.unreadable, old.Claim)
	if isExcludedByName && !isUnreadable {
		return replace
	}
	return renameFormer
}

// isSafeToDrop reports whether the earlier backup of a deleted claim may be replaced. The deletion alone
// does not show that the data is unwanted, because it is also the first step in restoring a lost or
// damaged volume. So the volume must have been empty, or its data must still be intact on this host.
func (s successor) isSafeToDrop(old *claimdata.Volume) bool {
	wasEmpty := old.Kind == claimdata.Directory && old.Bytes == 0
	return wasEmpty || s.hasIntactCopy(old)
}

// hasSameData reports whether the current volume of a claim continues the old volume. That is false if the
// claim or its directory was created again, or if all of its data is gone. It is also assumed to be false
// for a volume that is now on another disk.
func hasSameData(old, current *claimdata.Volume) bool {
	if uid := claimUID(old); uid != "" && uid != claimUID(current) {
		return false
	}
	// 0.3.0 recorded no mounts, so its backup cannot show that a disk has gone missing since.
	if old.Kind == claimdata.Path && old.ClaimUID == "" && coverage.IsClaim(old.Claim) {
		return false
	}
	return presence.Compare(old.Seen(), current.Seen()) == presence.Present
}

// hasNewMount reports whether next omits a mount inside a claim's volume that former does not omit.
// The former backup may then have the files that the mount hides, or that were moved to it.
func hasNewMount(former, next archive.Index, claim string) bool {
	return slices.ContainsFunc(next.Omitted, func(o claimdata.Omission) bool {
		return o.Claim == claim && o.IsMount && !slices.Contains(former.Omitted, o)
	})
}

// claimUID returns the UID of the claim of a volume. If the index lacks that UID, it uses the UID in the
// record of the volume.
func claimUID(v *claimdata.Volume) types.UID {
	if v.ClaimUID == "" && v.Record != nil {
		return v.Record.ClaimUID
	}
	return v.ClaimUID
}

// place gives the complete temporary file of a new backup its name. That name is path, unless the existing
// file at path is the better backup. keyFile decrypts the existing file.
func place(temp *tempfile.File, path string, next successor, keyFile string) (Placement, error) {
	p := Placement{File: path}
	decision := replace
	var formerCreated time.Time
	former, err := archive.ReadIndex(archive.Source{File: path, KeyFile: keyFile})
	isAbsent := errors.Is(err, fs.ErrNotExist) && !exists(path)
	switch {
	case err == nil:
		decision, p.Why = compare(former, next)
		formerCreated = former.Created
	case isAbsent, errors.Is(err, archive.ErrDamaged):
		// There is no backup to lose.
	default:
		// The file may be a valid backup, such as one that is encrypted with another key.
		decision = renameFormer
		p.Why = fmt.Sprintf("it cannot be read: %v", err)
		if info, err := os.Stat(path); err == nil {
			formerCreated = info.ModTime()
		}
	}

	if err := temp.Sync(); err != nil {
		return Placement{}, fmt.Errorf("write %s: %w", path, err)
	}
	switch decision {
	case writeBeside:
		p.File = archive.DatedName(path, next.Created)
		p.Former = path
	case renameFormer:
		p.Former = archive.DatedName(path, formerCreated)
		if err := os.Rename(path, p.Former); err != nil {
			return Placement{}, err
		}
	case replace:
	}
	return p, temp.Commit(p.File)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
