package archive

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestMissingOmitsStoredDisk(t *testing.T) {
	var stored Part
	stored.Name = "/srv/stored"
	index := Index{Parts: []Part{stored}, Omitted: []claimdata.Omission{
		{Claim: "/srv", Path: "/srv/stored", Reason: "it is another mount"},
		{Claim: "/srv", Path: "/srv/other", Reason: "it is another mount"},
	}}
	if got, want := index.Missing(), index.Omitted[1:]; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMissingOmitsExclusionInsideStoredDirectory(t *testing.T) {
	site := claimdata.HostDirectory("/srv/site")
	site.Omit([]string{"cache"})
	const excluded = "its annotation backup.holdfast.dev/d excludes it"
	index := Index{Parts: []Part{{Name: site.Path, Volume: site}}, Omitted: []claimdata.Omission{
		{Claim: "/srv/site/dl", Reason: excluded},
		{Claim: "/srv/site/cache", Reason: excluded},
		{Claim: "/srv/site2", Reason: excluded},
		{Claim: "/srv/site/db", Reason: "its first upload had not finished"},
	}}
	if got, want := index.Missing(), index.Omitted[1:]; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestIndexThatNoRestoreCouldReadIsNotWritten(t *testing.T) {
	index := Index{Omitted: []claimdata.Omission{{Reason: strings.Repeat("x", indexLimit)}}}
	if err := WriteUncompressed(io.Discard, index, nil); err == nil || !strings.Contains(err.Error(), "the limit is") {
		t.Errorf("got %v, want an error about the limit", err)
	}
}
