package backup

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestGroupVolumes(t *testing.T) {
	var volumes []*claimdata.Volume
	for claim := range strings.FieldsSeq("a b c d e") {
		volumes = append(volumes, &claimdata.Volume{Claim: claim})
	}
	var got []string
	for _, group := range groupVolumes(volumes, [][]string{{"a", "b"}, {"d", "excluded"}, {"e", "b"}}) {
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

func TestModeOfHostDirectory(t *testing.T) {
	for _, test := range []struct {
		annotations []string
		configured  []string
		want        string
	}{
		{[]string{""}, nil, ""},
		{[]string{""}, []string{"/srv"}, "live"},
		{[]string{"exclude"}, []string{"/srv"}, "live"},
		{[]string{"exclude", ""}, nil, "exclude"},
		{[]string{"live", "consistent", "exclude"}, []string{"/srv"}, "consistent"},
		{[]string{"tyop", "frozen"}, nil, "tyop"},
	} {
		var paths []hostvolume.Volume
		for _, mode := range test.annotations {
			paths = append(paths, hostvolume.Volume{Path: "/srv", Mode: mode})
		}
		var got []string
		for _, target := range targetsOf(claimdata.Objects{}, paths, test.configured) {
			got = append(got, target.mode)
		}
		if !slices.Equal(got, strings.Fields(test.want)) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func FuzzParseExcludePaths(f *testing.F) {
	for _, seed := range []string{"cache, a b/thumbs/\n", "/cache", "a/..", "../a", "*.tmp", " , "} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		paths, _ := parseExcludePaths(text)
		for _, p := range paths {
			if filepath.Join("/volume", p) != "/volume/"+p {
				t.Errorf("%q excludes %q, which is not a clean path inside the volume", text, p)
			}
		}
	})
}
