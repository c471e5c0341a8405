package coverage

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestListedPathBelongsToTheApplicationAroundIt(t *testing.T) {
	locate := func(volume, subPath string) string { return filepath.Join(volume, subPath) }
	apps := WithListedPaths([]control.Application{
		{Name: "library", HostVolumes: pod("/data"), HostPaths: []string{"/data"}},
		{Name: "downloads", HostVolumes: pod("/data/torrents"), HostPaths: []string{"/data/torrents"}},
	}, nodeconfig.PathModes{"/data": "exclude", "/data/photos": "live", "/data/cache": "exclude", "/data/torrents/done": "live", "/srv": "live"}, locate)

	if got, want := OfApplication(apps[0], apps, locate).Own, []string{"/data", "/data/photos"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
