package restore

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestInnerVolumeNotes(t *testing.T) {
	separate := []*claimdata.Volume{claimdata.HostDirectory("/site"), claimdata.HostDirectory("/site/wiki")}
	affects := func(path string) bool { return path != "/site/cache" }
	for path, want := range map[string]int{"/site/blog": 1, "/site": 0, "/site2": 0, "/site/wiki": 0, "/site/wiki/files": 0, "/site/cache": 0} {
		apps := []control.Application{{Name: "app", HostVolumes: []hostvolume.Volume{{Path: path}, {Path: path}}}}
		if got := innerVolumeNotes("/site", apps, separate, affects); len(got) != want {
			t.Errorf("%s: got %q, want %d notes", path, got, want)
		}
	}
}

func TestMissingLocalRepositorySuggestsMount(t *testing.T) {
	for address, want := range map[string]bool{"/mnt/usb/edge": true, "s3:https://s3.example.com/edge": false} {
		err := errOpen(nodeconfig.Backups{Repository: address}, restic.ErrNoRepository)
		if strings.Contains(err.Error(), "mount the disk") != want {
			t.Errorf("%s: got %v", address, err)
		}
	}
}
