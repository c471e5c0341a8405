package coverage

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestGroupVolumes(t *testing.T) {
	var volumes []*claimdata.Volume
	for claim := range strings.FieldsSeq("a b c d e") {
		volumes = append(volumes, &claimdata.Volume{Claim: claim})
	}
	var got []string
	for _, group := range Groups(volumes, [][]string{{"a", "b"}, {"d", "excluded"}, {"e", "b"}}) {
		var claims []string
		for _, v := range group {
			claims = append(claims, v.Claim)
		}
		got = append(got, strings.Join(slices.Sorted(slices.Values(claims)), ""))
	}
	if want := []string{"abe", "c", "d"}; !slices.Equal(slices.Sorted(slices.Values(got)), want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
