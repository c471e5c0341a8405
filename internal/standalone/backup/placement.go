package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// A Placement says what became of a new backup, and of the file that had its name.
type Placement struct {
	// File is the new backup; "" if it was written to a stream.
	File string
	// Former is the earlier file if that was retained, under its own name or another.
	Former string
	// Why is the reason for retaining it. It completes "because".
	Why string
}

// A successor is a new backup, with what its node knew when it was written.
type successor struct {
	Index
	withVolumes bool
	claims      Selection
	objects     claimdata.Objects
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
	// replace means that the earlier one has nothing whose only copy it could be.
	replace verdict = iota
	// renameFormer means that the new backup is all that it can be, but the earlier one may have the
	// last copy of some data. The earlier one gets a name with its date, so this happens only once.
	renameFormer
	// writeBeside means that the new backup lacks data which the earlier one has, or that a restore needs
	// the earlier one. The new one gets a name with its date,
	// so that the name which a restore will use stays with the better backup.
	writeBeside
)

// compare returns the verdict on replacing former by next, and its reason.
func compare(former Index, next successor) (_ verdict, why string) {
	if next.restoreUnfinished {
		return writeBeside, `a restore has not finished, and may need it (see "holdfast status")`
	}
	otherStore := former.StoreUID != "" && former.StoreUID != next.StoreUID
	// A claim that is absent from a restored store may just be newer than that store.
	wasRestored := former.StoreRestored != next.StoreRestored
	var lacking, superseded []string
	for _, old := range former.Volumes {
		now := next.volume(old.Claim)
		switch {
		case now != nil && !hasSameData(old, now):
			superseded = append(superseded, old.Claim)
		case now != nil && hasNewMount(former, next.Index, old.Claim):
			superseded = append(superseded, old.Claim)
		case now != nil:
		case !next.withVolumes, otherStore:
			lacking = append(lacking, old.Claim)
		case next.objects.Claim(old.Claim) == nil && wasRestored:
			superseded = append(superseded, old.Claim)
		case next.objects.Claim(old.Claim) == nil:
			if !next.wasGivenUp(old) {
				superseded = append(superseded, old.Claim)
			}
		case next.claims.Has(old.Claim):
			lacking = append(lacking, old.Claim)
		case slices.Contains(next.unreadable, old.Claim):
			superseded = append(superseded, old.Claim)
		case !slices.Contains(next.claims.Except, old.Claim): // --claim has left it out without naming it
			superseded = append(superseded, old.Claim)
		}
	}
	switch {
	case len(lacking) > 0:
		return writeBeside, "it has data of these claims, and the new backup has none: " + strings.Join(lacking, ", ")
	case len(superseded) > 0:
		return renameFormer, "it may have the last copy of earlier data of these claims: " + strings.Join(superseded, ", ")
	case otherStore, former.ID != next.ID:
		return renameFormer, "it is of another node, or of a store that has been emptied since"
	default:
		return replace, ""
	}
}

// wasGivenUp reports whether the deletion of a claim shows that the operator no longer wants its data.
// Deleting the claim is also the remedy for a lost or damaged volume, before its restore.
func (s successor) wasGivenUp(old *claimdata.Volume) bool {
	wasEmpty := old.Kind == claimdata.Directory && old.Bytes == 0
	return wasEmpty || s.hasIntactCopy(old)
}

// hasSameData reports whether a volume continues an earlier one of its claim. It does not if the claim
// or its directory was created again or all of its data is gone, and it may not if it is on another disk.
func hasSameData(old, now *claimdata.Volume) bool {
	if uid := claimUID(old); uid != "" && uid != claimUID(now) {
		return false
	}
	// 0.3.0 recorded no mounts, so its backup cannot show that a disk has gone missing since.
	if old.Kind == claimdata.Path && old.ClaimUID == "" {
		return false
	}
	wasEmptied := old.Bytes > 0 && now.Bytes == 0
	hasLeftItsDisk := old.Filesystem != "" && old.Filesystem != now.Filesystem
	// An application fills a new directory at once, so its size does not show that the old one is lost.
	hasNewDirectory := !old.Created.Equal(now.Created)
	return !wasEmptied && !hasLeftItsDisk && !hasNewDirectory
}

// hasNewMount reports whether next omits a mount inside a claim's volume that former does not omit.
// The former backup may then have the files that the mount hides, or that were moved to it.
func hasNewMount(former, next Index, claim string) bool {
	return slices.ContainsFunc(next.Omitted, func(o claimdata.Omission) bool {
		return o.Claim == claim && o.IsMount() && !slices.Contains(former.Omitted, o)
	})
}

func claimUID(v *claimdata.Volume) types.UID {
	if v.ClaimUID == "" && v.Record != nil {
		return v.Record.ClaimUID
	}
	return v.ClaimUID
}

// place gives the complete temporary file of a new backup its name, which is path unless the file of
// that name is the better backup. keyFile decrypts that file.
func place(temp *tempFile, path string, next successor, keyFile string) (Placement, error) {
	p := Placement{File: path}
	v := replace
	created := time.Time{}
	former, err := ReadIndex(Source{File: path, KeyFile: keyFile})
	switch {
	case err == nil:
		v, p.Why = compare(former, next)
		created = former.Created
	case errors.Is(err, fs.ErrNotExist) && !exists(path), errors.Is(err, ErrDamaged):
	default: // such as a file that is encrypted with another key
		v = renameFormer
		p.Why = fmt.Sprintf("it cannot be read: %v", err)
		if info, err := os.Stat(path); err == nil {
			created = info.ModTime()
		}
	}

	if err := temp.Sync(); err != nil {
		return Placement{}, fmt.Errorf("write %s: %w", path, err)
	}
	switch v {
	case writeBeside:
		p.File = datedName(path, next.Created)
		p.Former = path
	case renameFormer:
		p.Former = datedName(path, created)
		if err := os.Rename(path, p.Former); err != nil {
			return Placement{}, err
		}
	case replace:
	}
	return p, temp.commit(p.File)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// splitExtension splits the name of a file before its extension, which may be two, as in .tar.gz.
func splitExtension(name string) (stem, extension string) {
	extension = filepath.Ext(name)
	if strings.HasSuffix(strings.TrimSuffix(name, extension), ".tar") {
		extension = ".tar" + extension
	}
	return strings.TrimSuffix(name, extension), extension
}

// datedName returns an unused path beside path that has a time in its name.
func datedName(path string, t time.Time) string {
	dir, base := filepath.Split(path)
	stem, extension := splitExtension(base)
	for ; ; t = t.Add(time.Second) {
		if name := dir + stem + "-" + t.UTC().Format(TimeLayout) + extension; !exists(name) {
			return name
		}
	}
}

// datedPattern matches the stem of a backup that has a time in its name.
var datedPattern = regexp.MustCompile(`-\d{8}T\d{6}Z$`)

// backupsBeside returns the path of a backup, and those of the temporary files and other backups that
// Holdfast has named in its directory.
func backupsBeside(path string) []string {
	path = instance.RealPath(path)
	dir := filepath.Dir(path)
	ownStem, _ := splitExtension(filepath.Base(path))
	ownStem = datedPattern.ReplaceAllString(ownStem, "")

	paths := []string{path}
	entries, _ := os.ReadDir(dir) // the command's own use of the directory reports an error
	for _, e := range entries {
		stem, _ := splitExtension(e.Name())
		undated := datedPattern.ReplaceAllString(stem, "")
		isDated := undated != stem && (undated == ownStem || strings.HasPrefix(stem, "holdfast-"))
		if e.Type().IsRegular() && (isDated || strings.HasPrefix(e.Name(), tempPrefix)) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// streamFiles returns the path of the regular file to which a standard stream is redirected, if it is.
func streamFiles(stream any) []string {
	f, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(int(f.Fd())))
	if err != nil {
		return nil
	}
	return []string{path}
}
