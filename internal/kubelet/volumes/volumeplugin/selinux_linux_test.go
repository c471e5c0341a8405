package volumeplugin

import (
	"testing"

	"k8s.io/mount-utils"
)

func TestStoresLabels(t *testing.T) {
	labeled := []string{"rw", "seclabel"}
	mounts := []mount.MountInfo{
		{MountPoint: "/v/nfs"},
		{MountPoint: "/", SuperOptions: labeled},
		{MountPoint: "/v/covered", SuperOptions: labeled},
		{MountPoint: "/v/covered"},
	}
	for path, want := range map[string]bool{"/v/nfs": false, "/v/nfs/a": false, "/v/nfs2": true, "/v/covered": false} {
		if got := storesLabels(mounts, path); got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
}
