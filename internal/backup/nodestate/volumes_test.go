package nodestate

import (
	"os"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResolveVolumesFollowsNoLinkOfAContainer(t *testing.T) {
	dir := fspath.Real(t.TempDir())
	testkit.Must(t, os.Mkdir(dir+"/data", 0o755))
	testkit.Must(t, os.Symlink("data", dir+"/owners"))
	testkit.Must(t, os.Symlink("../other", dir+"/data/containers"))

	got, err := ResolveVolumes([]string{dir + "/owners", dir + "/owners/containers"})
	if want := []string{dir + "/data", dir + "/owners/containers"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
