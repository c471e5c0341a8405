package volumeplugin

import (
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestStoresLabels(t *testing.T) {
	const labeled = "rw,seclabel"
	mounts := []*mountinfo.Info{
		{Mountpoint: "/v/nfs"},
		{Mountpoint: "/", VFSOptions: labeled},
		{Mountpoint: "/v/covered", VFSOptions: labeled},
		{Mountpoint: "/v/covered"},
	}
	for path, want := range map[string]bool{"/v/nfs": false, "/v/nfs/a": false, "/v/nfs2": true, "/v/covered": false} {
		if got := storesLabels(mounts, path); got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
}
