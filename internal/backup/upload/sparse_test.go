package upload

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestApparentSize(t *testing.T) {
	const gib, tib = 1 << 30, 1 << 40
	for name, test := range map[string]struct {
		claim         string
		space, length int64
		wantRejected  bool
	}{
		"a new disk image":       {"a/vm", gib, 4 * tib, false},
		"a larger one":           {"a/vm", gib, 4*tib + 1, true},
		"100 hard-linked copies": {"a/copies", tib, 100 * tib, false},
		"101 hard-linked copies": {"a/copies", tib, 101 * tib, true},
		"a host directory":       {"/srv/images", gib, 1 << 60, false},
	} {
		err := checkApparentSize(&claimdata.Volume{Claim: test.claim, Usage: claimdata.Usage{Space: test.space}, Length: test.length})
		if rejected := err != nil; rejected != test.wantRejected {
			t.Errorf("%s: got %v, want rejected = %t", name, err, test.wantRejected)
		}
	}
}

func TestTooSparseClaimDelaysNeitherBackupNorRetention(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.backUp()
	h.WriteNote("second", db, media)
	file := filepath.Join(h.Dir(db), "holes")
	testkit.Must(t, os.WriteFile(file, nil, 0o644))
	testkit.Must(t, os.Truncate(file, 2*maxApparentBytes))
	// If the claim were uploaded, restic would fail instead of reading it for hours.
	h.HookRestic(`case "$*" in backup*claims/shop/db) echo "a file could not be read" >&2; exit 3; esac`)

	h.mustRun(Config{})
	h.wantRuns(1)
	h.wantBackedUp("first", db)
	h.wantBackedUp("second", media)
	h.wantFailure(h.part(db).Failure, "apparent size")
}
