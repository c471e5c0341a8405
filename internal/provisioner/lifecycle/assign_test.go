package lifecycle

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// TestCommandNamesOnlyTheRightClaim moves the disks of two claims, which may share each of their identifiers. A command
// that the operator can paste must name the disk's own claim, and there must be one if an identifier is unique.
func TestCommandNamesOnlyTheRightClaim(t *testing.T) {
	const missing, unique, shared = "missing", "unique", "shared"
	kinds := []string{missing, unique, shared}
	identifier := func(kind, claim string) string { return map[string]string{unique: claim, shared: "template"}[kind] }

	for n := range 27 * 2 {
		serial, partition, filesystem, isOtherAssigned := kinds[n%3], kinds[n/3%3], kinds[n/9%3], n >= 27
		identity := func(claim string) diskprobe.Identity {
			return diskprobe.Identity{
				Kind: diskprobe.Block, Start: "2048",
				Serial: identifier(serial, claim), PartitionUUID: identifier(partition, claim), FilesystemUUID: identifier(filesystem, claim),
				SharedSerial:         serial == shared,
				SharedPartitionUUID:  partition == shared && serial != unique,
				SharedFilesystemUUID: filesystem == shared && serial != unique,
			}
		}

		var f Facts
		f.Path, f.Entry.Identity = "/disk", identity("right")
		for _, claim := range []string{"other", "right"} {
			if identity(claim).ReappearsAs(f.Entry.Identity) && (claim == "right" || !isOtherAssigned) {
				pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: claim}}}
				f.Owners = append(f.Owners, Owner{PV: pv, Identity: identity(claim)})
			}
		}
		if f.Owner() == nil {
			continue // The disk has no identifier.
		}

		step := f.Withheld()
		name := fmt.Sprintf("serial %s, partition %s, filesystem %s, %d owners", serial, partition, filesystem, len(f.Owners))
		isKnown := serial == unique || filesystem == unique || (partition == unique && len(f.Owners) == 1)
		want := "assign /disk NAMESPACE/CLAIM"
		if isKnown {
			want = "assign /disk shop/right"
		}
		if !strings.Contains(string(step.Hint), want) || !strings.Contains(step.Message, "shop/right") {
			t.Errorf("%s: got %q and %q, want %q", name, step.Message, step.Hint, want)
		}
	}
}
