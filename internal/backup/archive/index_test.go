package archive

import (
	"slices"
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
