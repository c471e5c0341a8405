package provisionercmd

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

var errNoDisk = errors.New("no disk or directory is named")

// rowsNamed returns the rows that have name as their name, path, device or PersistentVolume. If there are
// none, name is the claim that has or had the volume, as [NAMESPACE/]NAME.
func rowsNamed(rows []DiskRow, name string) []DiskRow {
	var found, ofClaim []DiskRow
	for _, r := range rows {
		if slices.Contains([]string{r.Name, r.Path, r.Device, r.PV}, filepath.Clean(name)) {
			found = append(found, r)
		}
		if cmp.Or(r.Claim, r.Owner) == qualifyClaim(name) {
			ofClaim = append(ofClaim, r)
		}
	}
	if len(found) == 0 {
		return ofClaim
	}
	return found
}

// findDisk is rowsNamed for a name that must select one row.
func findDisk(rows []DiskRow, name string) (DiskRow, error) {
	found := rowsNamed(rows, name)
	switch len(found) {
	case 0:
		return DiskRow{}, fmt.Errorf(`%w %q, or belongs to such a claim ("holdfast disks" lists them)`, errNoDisk, name)
	case 1:
		return found[0], nil
	}
	// A claim may have a volume in use and others in the trash, and a guess could erase the wrong one.
	// The volume in use comes last, so that it is not the first path that a reader copies.
	var choices, bound []string
	for _, r := range found {
		path := cmp.Or(r.Path, r.Name)
		switch {
		case r.State == lifecycle.StateBound:
			bound = append(bound, fmt.Sprintf("%q (bound and IN USE: the claim's current data)", path))
		case r.Reason != "":
			choices = append(choices, fmt.Sprintf("%q (%s: %s)", path, r.State, r.Reason))
		default:
			choices = append(choices, fmt.Sprintf("%q (%s)", path, r.State))
		}
	}
	choices = append(choices, bound...)
	return DiskRow{}, fmt.Errorf("%q names several volumes, %s: name it by its path", name, strings.Join(choices, " and "))
}

// findDeleted is findDisk for the trash. It returns the volume's path.
func findDeleted(deleted []lifecycle.Status, name string) (path string, _ error) {
	row, err := findDisk(joinDisks(nil, deleted, nil, nil), name)
	if errors.Is(err, errNoDisk) {
		return "", fmt.Errorf("the trash has no volume %q: it has expired, was erased to free space, or has another name", name)
	}
	return row.Path, err
}

// qualifyClaim returns the argument [NAMESPACE/]NAME as NAMESPACE/NAME.
func qualifyClaim(arg string) string {
	if strings.Contains(arg, "/") {
		return arg
	}
	return "default/" + arg
}
