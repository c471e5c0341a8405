package archive

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func longClaim(n int) string { return fmt.Sprintf("user/%0253d", n) }

func wantMissing(t *testing.T, index Index, want int) {
	t.Helper()
	missing := slices.DeleteFunc(slices.Clone(index.Omitted), func(o claimdata.Omission) bool { return !o.Missing })
	if len(missing) != want {
		t.Errorf("the index names %d claims as missing, want %d", len(missing), want)
	}
}

func TestFitOmitsClaimsOfTheLargestNamespace(t *testing.T) {
	index := Index{Volumes: []*claimdata.Volume{{Claim: "owner/db", Uncovered: []string{strings.Repeat("x", 2<<20)}}}}
	for n := range 70 {
		index.Volumes = append(index.Volumes, &claimdata.Volume{Claim: longClaim(n), Uncovered: []string{strings.Repeat("x", 1<<20)}})
	}
	removed := index.Fit()
	testkit.Must(t, WriteUncompressed(io.Discard, index, nil))
	if !index.Has("owner/db") || len(removed) != 9 {
		t.Errorf("got %d claims removed, want 9 of the user's; the owner's claim is kept: %t", len(removed), index.Has("owner/db"))
	}
	wantMissing(t, index, 9)
}

func TestFitOmitsClaimThatCannotBeEncoded(t *testing.T) {
	index := Index{Parts: []Part{
		{Name: "owner/db"},
		{Name: "user/db", Volume: &claimdata.Volume{Top: &claimdata.Attributes{Modified: time.Unix(1<<40, 0)}}},
	}}
	index.FitRun()
	testkit.Must(t, WriteUncompressed(io.Discard, index, nil))
	if !index.Has("owner/db") {
		t.Error("the owner's claim was removed")
	}
}

func TestBackupWithoutVolumesFitsItsIndex(t *testing.T) {
	index := Index{Omitted: []claimdata.Omission{{Claim: "user/db", Reason: strings.Repeat("x", indexLimit)}}}
	var file bytes.Buffer
	testkit.Must(t, Write(&file, index, nil))
	index, err := ReadIndex(Source{Input: &file})
	testkit.Must(t, err)
	wantMissing(t, index, 0)
}

func TestTagsOfAFittedRunAreOneArgument(t *testing.T) {
	const uid = "01234567-0123-0123-0123-0123456789ab"
	index := Index{Parts: []Part{{Name: "owner/db"}, {Name: "/srv/site"}, {Name: catalog.ImagesName}}}
	for n := range 500 {
		index.Parts = append(index.Parts, Part{Name: longClaim(n)})
		index.Omitted = append(index.Omitted, claimdata.Omission{Claim: longClaim(500 + n), Missing: true})
	}
	index.FitRun()

	run := catalog.Run{Node: "0a1b2c", Store: uid}
	for _, p := range index.Parts {
		run.Parts = append(run.Parts, catalog.Part{Snapshot: strings.Repeat("a", 64), Name: p.Name, Identity: uid, Origin: "01234567", Taken: time.Now().UnixNano()})
	}
	for _, o := range index.Omitted {
		if o.Missing {
			run.Missing = append(run.Missing, o.Claim)
		}
	}
	if got := len(strings.Join(run.AllTags(), ",")); got > catalog.MaxTagBytes || got < catalog.MaxTagBytes*9/10 {
		t.Errorf("the tags have %d bytes, want a little less than %d", got, catalog.MaxTagBytes)
	}
	if !index.Has("owner/db") || !index.Has("/srv/site") || !index.Has(catalog.ImagesName) {
		t.Error("a part of the owner was removed")
	}
	wantMissing(t, index, maxNamed)
}
