package chartfiles

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/Masterminds/semver/v3"
)

// A chart may have the dependency {name: base, repository: file://../base}. Helm installs only what is in the chart's
// charts/, so Resolve adds the files of ../base there.
//
// charts/ may already have a copy, base-1.0.0.tgz, from "helm dependency update". The directory replaces that copy,
// so that an edit takes effect. The copy stays in two cases:
//
//   - The directory is unusable: it is missing, has another version, or is missing a dependency of its own.
//   - The copy has the same content. Any change of the chart's archive would upgrade the release.

// VendorHint is the remedy for a dependency that must be downloaded.
const VendorHint = "vendor them: run `holdfast helm dependency update` in the chart's directory, and keep charts/ with the chart"

// A Directory is the content of a chart's directory.
type Directory struct {
	// Name is the directory's path in messages.
	Name  string
	Files []File
	// Local has the directories of the file:// dependencies, by their repository.
	Local map[string]*Directory
	// Unusable is the reason why the directory of a dependency has not been read, or nil.
	Unusable error
}

// A DependencyError is a dependency that neither a directory nor charts/ provides.
type DependencyError struct {
	// IsRemote is set if the dependency, or one that it needs, has no directory.
	IsRemote bool
	message  string
}

func (e *DependencyError) Error() string { return e.message }

// Resolve returns the files of the chart, with those of its file:// dependencies. Like the chart's other errors, a
// missing dependency from another repository is left to Helm.
func (d *Directory) Resolve() ([]File, error) {
	if len(d.Local) == 0 {
		return d.Files, nil
	}
	metadata, err := ParseMetadata(d.Files)
	if err != nil {
		return nil, err
	}
	u := unpacker{left: maxUnpacked}
	return d.resolve(metadata, &u)
}

func (d *Directory) resolve(metadata Metadata, u *unpacker) ([]File, error) {
	_, vendored, err := u.split(d.Files)
	if err != nil {
		return nil, err
	}

	var added []subchart
	var unchanged []Dependency // those that charts/ provides
	loaded := map[string]loadResult{}
	for _, dependency := range metadata.Dependencies {
		copies := slices.DeleteFunc(slices.Clone(vendored), func(s subchart) bool { return s.metadata.Name != dependency.Name })
		dir := d.Local[dependency.Repository]
		if dir == nil || slices.ContainsFunc(copies, subchart.isDirectory) {
			unchanged = append(unchanged, dependency)
			continue
		}

		if _, ok := loaded[dependency.Repository]; !ok { // aliases name one directory several times
			loaded[dependency.Repository] = dir.load(u)
		}
		chart, err := loaded[dependency.Repository].chartFor(dependency)
		_, isUnusable := errors.AsType[*DependencyError](err)
		switch {
		case isUnusable && len(copies) > 0, err == nil && slices.ContainsFunc(copies, chart.equal):
			unchanged = append(unchanged, dependency)
		case err != nil:
			return nil, fmt.Errorf("dependency %s: %w", dependency.Name, err)
		case !slices.ContainsFunc(added, chart.equal):
			added = append(added, chart)
		}
	}
	return withSubcharts(d.Files, added, outdated(vendored, added, unchanged)), nil
}

// A loadResult is the chart in the directory of a dependency.
type loadResult struct {
	dir   *Directory
	chart subchart
	err   error
}

func (d *Directory) load(u *unpacker) loadResult {
	chart, err := d.asSubchart(u)
	if err != nil && d.Unusable == nil { // that error has the path
		err = fmt.Errorf("%s: %w", d.Name, err)
	}
	return loadResult{dir: d, chart: chart, err: err}
}

func (r loadResult) chartFor(dependency Dependency) (subchart, error) {
	if m := r.chart.metadata; r.err == nil && !dependency.accepts(m) {
		wanted := strings.TrimSpace(dependency.Name + " " + dependency.Version)
		return subchart{}, &DependencyError{message: fmt.Sprintf("%s has the chart %s %s, not %s", r.dir.Name, m.Name, m.Version, wanted)}
	}
	return r.chart, r.err
}

// asSubchart returns the directory of a dependency with all of its own dependencies.
func (d *Directory) asSubchart(u *unpacker) (subchart, error) {
	if d.Unusable != nil {
		return subchart{}, &DependencyError{message: d.Unusable.Error()}
	}
	metadata, err := ParseMetadata(d.Files)
	if err != nil {
		return subchart{}, err
	}
	if _, err := semver.NewVersion(metadata.Version); err != nil || metadata.Name == "" {
		return subchart{}, errors.New("its Chart.yaml needs a name, and a version such as 1.0.0")
	}

	files, err := d.resolve(metadata, u)
	if err != nil {
		return subchart{}, err
	}
	chart, err := u.describe(url.PathEscape(metadata.Name+"-"+metadata.Version), files)
	if err != nil {
		return subchart{}, err
	}

	// Helm checks only the dependencies of the top chart. It would omit this one's objects without an error.
	for _, dependency := range metadata.Dependencies {
		if !slices.Contains(chart.subcharts, dependency.Name) {
			return subchart{}, &DependencyError{IsRemote: true, message: "the chart's charts/ does not have its dependencies: " + dependency.Name}
		}
	}
	return chart, nil
}

// outdated returns the entries of charts/ that the added charts replace, and that no other dependency needs.
func outdated(vendored, added []subchart, others []Dependency) (entries []string) {
	for _, s := range vendored {
		isReplaced := slices.ContainsFunc(added, func(a subchart) bool { return a.metadata.Name == s.metadata.Name })
		isNeeded := slices.ContainsFunc(others, func(d Dependency) bool { return d.accepts(s.metadata) })
		if isReplaced && !isNeeded {
			entries = append(entries, s.entry)
		}
	}
	return entries
}

// withSubcharts returns the files of a chart with some charts added to charts/, and some archives removed from there.
func withSubcharts(files []File, added []subchart, removed []string) []File {
	files = slices.DeleteFunc(slices.Clone(files), func(f File) bool {
		entry, ok := strings.CutPrefix(f.Name, chartsDir)
		return ok && slices.Contains(removed, entry)
	})
	for _, s := range added {
		for _, f := range s.files {
			files = append(files, File{Name: path.Join(chartsDir, s.entry, f.Name), Data: f.Data})
		}
	}
	return files
}
