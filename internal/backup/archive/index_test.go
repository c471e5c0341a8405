package archive

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMissingOmitsStoredDisk(t *testing.T) {
	var stored Part
	stored.Name = "/srv/stored"
	index := Index{Parts: []Part{stored}, Omitted: []claimdata.Omission{
		{Claim: "/srv", Path: "/srv/stored", Reason: "it is another mount", IsMount: true},
		{Claim: "/srv", Path: "/srv/other", Reason: "it is another mount", IsMount: true},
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

func TestMountInIndexWithoutItsKey(t *testing.T) {
	stored := Index{Version: StateVersion, Omitted: []claimdata.Omission{{Path: "/srv/disk", Reason: "it is another mount"}, {Reason: "it is a backup"}}}
	var file bytes.Buffer
	testkit.Must(t, Write(&file, stored, strings.NewReader("")))
	index, err := ReadIndex(Source{Input: &file})
	if err != nil || !index.Omitted[0].IsMount || index.Omitted[1].IsMount {
		t.Errorf("got %+v, %v; want only the first to be a mount", index.Omitted, err)
	}
}
