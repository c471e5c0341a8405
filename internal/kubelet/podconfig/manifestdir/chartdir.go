package manifestdir

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// defaultHelmIgnore has Helm's own pattern, and those of the files that git and editors leave in a chart.
const defaultHelmIgnore = "templates/.*\n.git\n.*.sw?\n.#*\n*~\n"

// A chartDir is the directory of a chart, or of a file:// dependency.
type chartDir struct {
	top    chartInput
	inputs []chartInput
	// local and unusable are as in [chartfiles.Directory].
	local    map[string]*chartDir
	unusable error
}

// addChart adds the inputs of a chart and of its file:// dependencies. dependents are the resolved paths of the
// charts that have led to this one.
func (w *walk) addChart(e *embedding, top chartInput, dependents []string) (*chartDir, error) {
	patterns, err := w.readHelmIgnore(top)
	if err != nil {
		return nil, err
	}
	first := len(e.inputs)
	if err := w.addInput(e, top, patterns); err != nil {
		return nil, err
	}
	dir := &chartDir{top: top, inputs: e.inputs[first:], local: map[string]*chartDir{}}

	files, err := w.readChartFiles(dir, chartfiles.IsMetadata)
	if err != nil {
		return nil, err
	}
	metadata, _ := chartfiles.ParseMetadata(files) // Helm or Resolve reports the error
	dependents = append(slices.Clip(dependents), resolve(top.path))
	for _, dependency := range metadata.Dependencies {
		path, isLocal := dependency.Path()
		if !isLocal || dir.local[dependency.Repository] != nil {
			continue
		}
		in := top.dependencyAt(path)
		if !filepath.IsAbs(path) && fspath.Below(in.path, filepath.Join(resolve(top.path), "charts")) {
			continue // Helm finds it there
		}
		dir.local[dependency.Repository], err = w.addDependency(e, in, path, dependents)
		if err != nil {
			return nil, err
		}
	}
	return dir, nil
}

// addDependency adds the directory of a dependency, whose path is written as path. An unusable directory is no
// error yet, because the chart may have a copy.
func (w *walk) addDependency(e *embedding, top chartInput, path string, dependents []string) (*chartDir, error) {
	if filepath.IsAbs(path) {
		return &chartDir{unusable: fmt.Errorf("%s is not a relative path", path)}, nil
	}
	w.follow(top.path)
	w.follow(top.child(ChartFile).path)
	if _, err := w.statInput(top.child(ChartFile)); err != nil {
		return &chartDir{unusable: err}, nil
	}
	if slices.Contains(dependents, resolve(top.path)) {
		return &chartDir{unusable: inputError{top, errors.New("the chart depends on itself")}}, nil
	}
	return w.addChart(e, top, dependents)
}

// dependencyAt returns the directory at a path that begins at the chart in. The path starts where the chart's
// Chart.yaml is, also if a symlink has led there.
func (in chartInput) dependencyAt(path string) chartInput {
	if target := resolve(in.path); target != in.path {
		in.name, in.path = target, target
	}
	in.name = filepath.Join(in.name, path)
	in.path = filepath.Join(in.path, path)
	return in
}

// readHelmIgnore returns the patterns of the files that are not part of a chart.
func (w *walk) readHelmIgnore(top chartInput) ([]pattern, error) {
	patterns, _ := parseIgnoreFile(".", []byte(defaultHelmIgnore)) // it is valid
	in := top.child(".helmignore")
	if _, err := w.statInput(in); err != nil {
		return patterns, nil // if the file exists, addInput reports the error
	}
	text, err := w.fsys.ReadRegular(in.path)
	if err != nil {
		return nil, inputError{in, err}
	}
	own, err := parseIgnoreFile(".", text)
	if err != nil {
		return nil, inputError{in, err}
	}
	return append(patterns, own...), nil
}

// readChartFiles returns the files of a directory whose names selects accepts.
func (w *walk) readChartFiles(dir *chartDir, selects func(name string) bool) ([]chartfiles.File, error) {
	var files []chartfiles.File
	for _, in := range dir.inputs {
		if in.isDir || !selects(in.inChart) {
			continue
		}
		data, err := w.fsys.ReadRegular(in.path)
		if err == nil && in.inChart == "values.yaml" {
			err = chartfiles.CheckValueCount(data)
		}
		if err != nil {
			return nil, inputError{in, err}
		}
		files = append(files, chartfiles.File{Name: in.inChart, Data: data})
	}
	return files, nil
}

// readChartDir reads the files of a chart and of its file:// dependencies.
func (w *walk) readChartDir(dir *chartDir) (*chartfiles.Directory, error) {
	files, err := w.readChartFiles(dir, func(string) bool { return true })
	if err != nil {
		return nil, err
	}
	content := &chartfiles.Directory{Name: dir.top.name, Files: files, Local: map[string]*chartfiles.Directory{}, Unusable: dir.unusable}
	for _, repository := range slices.Sorted(maps.Keys(dir.local)) {
		if content.Local[repository], err = w.readChartDir(dir.local[repository]); err != nil {
			return nil, err
		}
	}
	return content, nil
}

// archiveOf returns the archive of a chart, with its file:// dependencies.
func (w *walk) archiveOf(dir *chartDir) ([]byte, error) {
	content, err := w.readChartDir(dir)
	if err != nil {
		return nil, err
	}
	files, err := content.Resolve()
	if err != nil {
		return nil, inputError{dir.top, err}
	}
	return chartfiles.Pack(files)
}
