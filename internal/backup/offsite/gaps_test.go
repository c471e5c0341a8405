package offsite

import (
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

func TestGapsFollowThePresentAnnotations(t *testing.T) {
	const path = "/srv/app/data"
	type volumes = []hostvolume.Volume
	unannotated := hostvolume.Volume{Path: path}
	for name, test := range map[string]struct {
		kind      coverage.GapKind
		volumes   volumes
		hostPaths []string
		remains   bool
	}{
		"nothing has changed":               {kind: coverage.Large, volumes: volumes{unannotated}, remains: true},
		"no pod mounts it any more":         {kind: coverage.Large},
		"a directory is included":           {kind: coverage.Large, volumes: volumes{{Path: path, Mode: "consistent"}}},
		"a file is excluded":                {kind: coverage.File, volumes: volumes{unannotated, {Path: path, Mode: "exclude"}}},
		"a file cannot be included":         {kind: coverage.File, volumes: volumes{{Path: path, Mode: "consistent"}}, remains: true},
		"a file's directory is listed":      {kind: coverage.File, volumes: volumes{unannotated}, hostPaths: []string{"/srv/app"}},
		"a file's directory is annotated":   {kind: coverage.File, volumes: volumes{unannotated, {Path: "/srv/app", Mode: "live"}}},
		"a file's directory is excluded":    {kind: coverage.File, volumes: volumes{unannotated, {Path: "/srv/app", Mode: "exclude"}}, remains: true},
		"a similar directory is listed":     {kind: coverage.File, volumes: volumes{unannotated}, hostPaths: []string{"/srv/ap"}, remains: true},
		"the outer directory has missed it": {kind: coverage.Large, volumes: volumes{unannotated}, hostPaths: []string{"/srv"}, remains: true},
		"a disk that no pod mounts":         {kind: coverage.Disk, hostPaths: []string{"/srv/app"}, remains: true},
		"a disk is listed":                  {kind: coverage.Disk, hostPaths: []string{path}},
	} {
		outer, gap := Part{Name: "/srv", Mode: "live"}, PartOfGap(coverage.Gap{Path: path, Kind: test.kind})
		got := withoutSettledGaps([]Part{outer, gap}, Requests{Volumes: test.volumes, HostPaths: test.hostPaths})
		if slices.Contains(got, gap) != test.remains || !slices.Contains(got, outer) {
			t.Errorf("%s: got the parts %+v, want the gap to remain: %t", name, got, test.remains)
		}
	}
}
