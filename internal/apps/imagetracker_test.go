package apps

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestDownloadsNameTheirApplications(t *testing.T) {
	const pinned = "@sha256:0123456789012345678901234567890123456789012345678901234567890123"
	var tracker imageTracker
	defer tracker.await("new", pinning.Request{Container: v1.Container{Image: "web"}})()
	tracker.await("new", pinning.Request{Container: v1.Container{Image: "tool:1"}})()

	downloads := control.Downloads{{Image: "docker.io/library/web:latest"}, {Image: "web" + pinned}, {Image: "tool:1"}}
	tracker.attribute(downloads, []control.Application{
		{Name: "new"},
		{Name: "restored", Revision: 2, History: []control.Revision{{Number: 1, Images: []string{"tool:1"}}, {Number: 2, Images: []string{"web:latest" + pinned}}}},
	})
	var got [][]string
	for _, d := range downloads {
		got = append(got, d.Applications)
	}
	if diff := cmp.Diff(got, [][]string{{"new"}, {"restored"}, nil}); diff != "" {
		t.Errorf("got -, want +:\n%s", diff)
	}
}

func TestImportsAreTakenOnce(t *testing.T) {
	var tracker imageTracker
	tracker.addImported([]string{"a"})
	tracker.addImported([]string{"b"})
	if diff := cmp.Diff([][]string{tracker.takeImported(), tracker.takeImported()}, [][]string{{"a", "b"}, nil}); diff != "" {
		t.Errorf("got -, want +:\n%s", diff)
	}
}
