package volumeplugin

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestUnmountAll(t *testing.T) {
	h := newHost(t)
	root, media := string(h.layout), t.TempDir()
	share(t, media)
	subPath, err := h.BindSubPath(t.Context(), SubPath{PodUID: uid, Volume: "v", VolumeDir: "v", VolumePath: media, Path: "tv", Container: "c"})
	testkit.Must(t, err)
	mountIn(t, media+"/tv/disk") // It propagates into the subPath.
	if got := content(t, subPath+"/disk/keep"); got != "data" {
		t.Fatalf("the subPath does not show the host's disk: got %q", got)
	}

	inMemory := setUp(t, h, memory(1<<20))
	mountIn(t, inMemory) // stacked
	busy, err := os.Open(inMemory + "/keep")
	testkit.Must(t, err)
	defer busy.Close()
	mountIn(t, h.layout.Volume("other", podvolumes.ID{Kind: podvolumes.CSI, Dir: "pv"})+"/mount")
	mountIn(t, root+"/plugins/kubernetes.io/csi/driver/hash/globalmount")
	mountIn(t, h.layout.Disk("pv"))
	ofOwner := root + "/plugins/driver-state"
	mountIn(t, ofOwner)
	mountIn(t, ofOwner+"/staged")
	// A driver's container mounts its own directory inside a Bidirectional volume, which propagates to the host.
	testkit.Must(t, os.Mkdir(root+"/plugins/driver", 0o755))
	testkit.Must(t, unix.Mount(root+"/plugins/driver", root+"/plugins/driver", "", unix.MS_BIND, ""))

	link := filepath.Join(t.TempDir(), "kubelet")
	testkit.Must(t, os.Symlink(root, link))
	testkit.Must(t, UnmountAll(t.Context(), link))
	if got, want := mountsBelow(t, root), []string{ofOwner}; !slices.Equal(got, want) {
		t.Errorf("got the mounts %q, want %q", got, want)
	}
	if got := content(t, media+"/tv/disk/keep"); got != "data" {
		t.Errorf("the host's disk was unmounted: got %q", got)
	}
}
