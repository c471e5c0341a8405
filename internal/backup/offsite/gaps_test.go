package offsite

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestGapsFollowThePresentAnnotations(t *testing.T) {
	const path = "/srv/app/data"
	type volumes = []hostvolume.Volume
	unannotated := hostvolume.Volume{Path: path}
	for name, test := range map[string]struct {
		kind     coverage.GapKind
		volumes  volumes
		settings nodeconfig.Backups
		remains  bool
	}{
		"nothing has changed":               {kind: coverage.Large, volumes: volumes{unannotated}, remains: true},
		"no pod mounts it any more":         {kind: coverage.Large},
		"it is included":                    {kind: coverage.Large, volumes: volumes{{Path: path, Mode: "consistent"}}},
		"it is excluded":                    {kind: coverage.Large, volumes: volumes{unannotated, {Path: path, Mode: "exclude"}}},
		"a pod excludes a directory above":  {kind: coverage.Large, volumes: volumes{unannotated, {Path: "/srv/app", Mode: "exclude"}}, remains: true},
		"a directory above is listed":       {kind: coverage.Large, volumes: volumes{unannotated}, settings: listing("/srv")},
		"a similar directory is listed":     {kind: coverage.Large, volumes: volumes{unannotated}, settings: listing("/srv/ap"), remains: true},
		"a disk that no pod mounts":         {kind: coverage.Disk, settings: nodeconfig.Backups{HostPaths: []string{"/srv/app"}}, remains: true},
		"a disk is in hostPaths":            {kind: coverage.Disk, settings: nodeconfig.Backups{HostPaths: []string{path}}},
		"a library that no pod can write":   {kind: coverage.Library, remains: true},
		"a library that has been given one": {kind: coverage.Library, settings: listing(path)},
	} {
		outer, gap := Part{Name: "/srv", Mode: "live"}, PartOfGap(coverage.Gap{Path: path, Kind: test.kind})
		got := withoutSettledGaps([]Part{outer, gap}, Requests{Volumes: test.volumes, Settings: test.settings})
		if slices.Contains(got, gap) != test.remains || !slices.Contains(got, outer) {
			t.Errorf("%s: got the parts %+v, want the gap to remain: %t", name, got, test.remains)
		}
	}
}

func listing(path string) nodeconfig.Backups {
	return nodeconfig.Backups{Paths: nodeconfig.PathModes{path: "live"}}
}

func TestLargeVolumeWarnsUntilItHasAMode(t *testing.T) {
	large := []Part{{Name: "/srv/films", Reading: Reading{Large: 11 << 30}}}
	for listed, want := range map[string]health.Code{"/srv/photos": health.BackupLarge, "/srv": ""} {
		got, _ := partProblem(nil, withoutSettledGaps(large, Requests{Settings: listing(listed)})[0], time.Time{})
		if got.Code != want || (want != "" && got.Severity != health.Warning) {
			t.Errorf("with a mode for %s: got %+v, want the warning %q", listed, got, want)
		}
	}
}
