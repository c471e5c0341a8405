package helmchart

import (
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A HelmChart with a range of versions, or with no version, gets the newest at its first download. "holdfast update"
// pins a later one, by appending it to the release's digest: DIGEST@1.0.1. The pin thereby reaches each revision, goal
// and rollback.

// exactVersion matches a version that is not a range.
var exactVersion = regexp.MustCompile(`^v?\d+\.\d+\.\d+([-+][\w.+-]*)?$`)

// SplitPin returns a digest without its pin, and the pinned version or "".
func SplitPin(digest string) (unpinned, version string) {
	unpinned, version, _ = strings.Cut(digest, "@")
	return unpinned, version
}

// WithPin returns a digest with the pin of a version, or with no pin if version is "". An empty digest stays empty.
func WithPin(digest, version string) string {
	unpinned, _ := SplitPin(digest)
	if unpinned == "" || version == "" {
		return unpinned
	}
	return unpinned + "@" + version
}

// KeepPins returns the digests of to, with the pins that earlier versions have for the same charts and ranges. The
// last of those versions wins.
func KeepPins(to Version, earlier ...Version) map[string]string {
	pins := map[string]string{} // by cacheName, so that a renamed release keeps its pin
	for _, from := range earlier {
		for release, ch := range newChartSet(from.Documents).charts {
			_, pins[cacheName(ch.spec)] = SplitPin(from.Digests[release.String()])
		}
	}
	digests := maps.Clone(to.Digests)
	for release, ch := range newChartSet(to.Documents).charts {
		if pin := pins[cacheName(ch.spec)]; pin != "" {
			digests[release.String()] = WithPin(digests[release.String()], pin)
		}
	}
	return digests
}

// hasRange reports whether the chart's server chooses the version. No version is the range of all versions.
func (s *chartSpec) hasRange() bool {
	hasTagOrDigest := isOCI(s.reference()) && strings.ContainsAny(path.Base(s.Chart), ":@")
	return !exactVersion.MatchString(s.Version) && s.ChartContent == "" && !s.isArchiveURL() && !hasTagOrDigest
}

// pinned returns a copy with the version that a digest pins, if it pins one.
func (s *chartSpec) pinned(digest string) chartSpec {
	spec := *s
	if _, version := SplitPin(digest); version != "" {
		spec.Version = version
	}
	return spec
}

// A Move is a range whose newest version is not the release's. From is "" if the release is not installed.
type Move struct{ Release, Chart, From, To string }

// Moves resolves the ranges of an application again. It is safe for concurrent use.
func (c *Controller) Moves(ctx context.Context, v Version) ([]Move, *manifest.Problem) {
	var moves []Move
	charts := newChartSet(v.Documents).charts
	for _, release := range slices.SortedFunc(maps.Keys(charts), compareNames) {
		ch := charts[release]
		if !ch.spec.hasRange() {
			continue
		}
		op := c.preview(ch, v.Documents)
		installed, _, err := op.stored(ctx, v.Digests[release.String()])
		var newest chartMetadata
		if err == nil {
			newest, err = op.newest(ctx, installed.Chart.Metadata.Version)
		}
		if err != nil {
			return nil, new(problemOf(ch.doc, err))
		}
		if from := installed.Chart.Metadata.Version; from != newest.Version {
			moves = append(moves, Move{Release: release.String(), Chart: newest.Name, From: from, To: newest.Version})
		}
	}
	return moves, nil
}

// newest downloads the newest chart in the range, and returns its Chart.yaml. Unless its version is the installed
// one, that version must be usable as a pin.
func (o *operation) newest(ctx context.Context, installed string) (metadata chartMetadata, _ error) {
	err := o.inWorkspace(ctx, func() error {
		archive, err := o.pullVersion(ctx, o.chart.spec.Version)
		if err != nil {
			return err
		}
		text, _ := readChartFile(archive) // the download has been checked
		err = yaml.Unmarshal(text, &metadata)
		if err != nil || metadata.Version != installed && !exactVersion.MatchString(metadata.Version) {
			return fmt.Errorf("the newest chart in the range has the invalid version %q", metadata.Version)
		}
		return nil
	})
	return metadata, err
}
