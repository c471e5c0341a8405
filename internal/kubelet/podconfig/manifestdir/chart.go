package manifestdir

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A HelmChart can name a chart's directory and values files. The scan embeds them in the document, as chartContent
// and valuesContent. An edit of a template is therefore an edit of the HelmChart, and no later stage reads a path.

// ChartFile marks a directory as a chart, whose files are not manifests.
const ChartFile = chartfiles.ChartFile

const chartKind = "HelmChart"

// IsChartPath reports whether the field spec.chart of a HelmChart is a path.
func IsChartPath(chart string) bool {
	first, _, _ := strings.Cut(chart, "/")
	return first == "." || first == ".."
}

// skipChart records the directory of a chart. It is ignored, unless it has provided documents before it became a
// chart. Those are retained, so that a stray Chart.yaml deletes nothing.
func (w *walk) skipChart(dir string) {
	name := filepath.Join(dir, ChartFile)
	w.lost = append(w.lost, lostDir{dir: dir, cause: name})
	w.files[name] = file{foreign: true, chartDir: dir, problems: []manifest.Problem{{
		File: name, Reason: manifest.ReasonRejected,
		Message: "it makes its directory a chart, but objects have been applied from there as manifests",
		Hint:    "rename this file to apply them again, or move the directory to delete them; keeping the last valid version",
	}}}
}

// pathsOf returns the directory and the values files that a HelmChart names. Either may be empty.
func pathsOf(d manifest.Document) (chart string, values []string) {
	obj, ok := d.Object.(*unstructured.Unstructured)
	if !ok || d.Key.Group != "helm.cattle.io" || d.Key.Kind != chartKind {
		return "", nil
	}
	values, _, _ = unstructured.NestedStringSlice(obj.Object, "spec", "valuesFiles") // Config.Check reports wrong types
	chart = specField(obj, "chart")
	if !IsChartPath(chart) || specField(obj, "repo") != "" || specField(obj, "chartContent") != "" {
		return "", values
	}
	return chart, values
}

func specField(obj *unstructured.Unstructured, name string) string {
	text, _, _ := unstructured.NestedString(obj.Object, "spec", name)
	return text
}

func hasPaths(d manifest.Document) bool {
	chart, values := pathsOf(d)
	return chart != "" || len(values) > 0
}

// embedCharts replaces each HelmChart of the scan that has paths.
func (w *walk) embedCharts() {
	cache := w.embeddings
	w.embeddings = map[manifest.Key]*embedding{}
	for name, f := range w.files {
		if !slices.ContainsFunc(f.documents, hasPaths) {
			continue
		}
		written := f.documents
		f.documents = nil // the caches share the slices of f
		for _, d := range written {
			result := file{documents: []manifest.Document{d}}
			if hasPaths(d) {
				result = w.embed(d, cache[d.Key])
			}
			f.documents = append(f.documents, result.documents...)
			f.problems = slices.Concat(f.problems, result.problems)
			f.unfinished = f.unfinished || result.unfinished
			if len(result.problems) > 0 {
				f.outline.Kinds = append(slices.Clip(f.outline.Kinds), chartKind)
				f.outline.Names = append(slices.Clip(f.outline.Names), d.Key.Name)
			}
		}
		w.files[name] = f
	}
}

// An embedding is a HelmChart as it is written, the files that it needs, and the result.
type embedding struct {
	written manifest.Document
	inputs  []chartInput
	size    int64     // of the inputs, in bytes
	chart   *chartDir // nil if the HelmChart has only values files
	result  file
}

// A chartInput is a values file, or a file or directory of a chart.
type chartInput struct {
	field   string // of the HelmChart
	from    string // the file that has the field, relative to the manifest directory
	name    string // relative to the manifest directory
	path    string // absolute
	inChart string // relative to the directory of the chart or dependency; empty for a values file
	isDir   bool
	version fingerprint
}

// embed returns a HelmChart with the content of its files, or its problems. cached may be nil.
func (w *walk) embed(d manifest.Document, cached *embedding) file {
	e := &embedding{written: d}
	err := w.listInputs(e)

	// A template is valid with half of its text, and a chart with half of its files, so only time shows that they are complete.
	for _, in := range e.inputs {
		if age := time.Since(time.Unix(0, in.version.ctime)); age >= 0 && age < w.settle {
			w.rescanWithin(w.settle - age)
			return file{unfinished: true}
		}
	}

	switch {
	case err != nil:
	case cached != nil && cached.written.Equal(d) && slices.Equal(cached.inputs, e.inputs):
		e = cached
	default:
		e.result, err = w.readInputs(e)
	}
	if err == nil {
		w.embeddings[d.Key] = e
		return e.result
	}

	field := "spec"
	if failed, ok := errors.AsType[inputError](err); ok {
		field = failed.field
	}
	return file{problems: []manifest.Problem{d.Problem(manifest.ReasonInvalid, field, err.Error(), inputHint(err)+"; keeping the last valid version")}}
}

var errInputsTooLarge = fmt.Errorf("with it, the HelmChart's files are larger than %d MiB", manifest.MaxFileSize>>20)

func inputHint(err error) shellword.Remedy {
	failed, _ := errors.AsType[inputError](err)
	dependency, isDependency := errors.AsType[*chartfiles.DependencyError](err)
	switch {
	case errors.Is(err, errInputsTooLarge) && failed.inChart != "":
		return chartfiles.IgnoreHint
	case errors.Is(err, errInputsTooLarge), errors.Is(err, chartfiles.ErrTooManyValues):
		return chartfiles.TooManyValuesHint
	case isDependency && dependency.IsRemote:
		return chartfiles.VendorHint
	case isDependency:
		return "correct the dependency's name, version or path, which is relative to its Chart.yaml"
	default:
		return "correct the file, or its path, which is relative to the HelmChart's file"
	}
}

// An inputError is the reason why an input cannot be embedded.
type inputError struct {
	chartInput
	cause error
}

func (e inputError) Error() string {
	cause := e.cause
	if inner, ok := cause.(*fs.PathError); ok { //nolint:errorlint // a wrapped one is about another file
		cause = inner.Err
	}
	return fmt.Sprintf("%s: %v", e.name, cause)
}

func (e inputError) Unwrap() error { return e.cause }

// listInputs finds the inputs of a HelmChart, and reads only the files that decide which those are.
func (w *walk) listInputs(e *embedding) error {
	chart, values := pathsOf(e.written)
	for i, path := range values {
		if err := w.addInput(e, w.inputAt(e.written, fmt.Sprintf("spec.valuesFiles[%d]", i), path), nil); err != nil {
			return err
		}
	}
	if chart == "" {
		return nil
	}

	top := w.inputAt(e.written, "spec.chart", chart)
	top.inChart = "."
	if _, err := w.statInput(top.child(ChartFile)); err != nil {
		return err
	}
	var err error
	e.chart, err = w.addChart(e, top, nil)
	return err
}

// inputAt returns the input for a path in a field. The path begins at the file that has the field, which for a
// kustomization is one of its resources or patches.
func (w *walk) inputAt(d manifest.Document, field, path string) chartInput {
	from := d.FileOf(field)
	absolute, _ := filepath.Abs(filepath.Join(w.dir, from)) // statInput reports a path that does not resolve
	in := chartInput{field: field, from: from}
	in.name = filepath.Join(filepath.Dir(from), path)
	in.path = filepath.Join(filepath.Dir(resolve(absolute)), path)
	w.follow(in.path)
	return in
}

func (in chartInput) child(name string) chartInput {
	in.name = filepath.Join(in.name, name)
	in.path = filepath.Join(in.path, name)
	in.inChart = filepath.Join(in.inChart, name)
	return in
}

// statInput follows symlinks, and fails for an input outside the source. Without [Config.Dir] or
// [ReadConfig.Root] there is no source, and only the caller's permissions limit the paths.
func (w *walk) statInput(in chartInput) (fs.FileInfo, error) {
	if w.dir != "" && !w.isInSource(in) {
		return nil, inputError{in, errors.New("it leads out of the manifest directory or repository")}
	}
	info, err := w.fsys.Stat(in.path)
	if err != nil {
		return nil, inputError{in, err}
	}
	return info, nil
}

// isInSource reports whether an input is in the source, which includes the linked directories that have its HelmChart.
func (w *walk) isInSource(in chartInput) bool {
	source, _ := filepath.Abs(w.dir) // the scan has read it
	path := fspath.Real(in.path)
	if fspath.Within(path, resolve(source)) {
		return true
	}
	for dir := filepath.Dir(in.from); dir != "." && filepath.IsLocal(dir); dir = filepath.Dir(dir) {
		if fspath.Within(path, resolve(filepath.Join(source, dir))) {
			return true
		}
	}
	return false
}

// addInput adds a file, or a directory of a chart with the entries that the patterns do not exclude.
func (w *walk) addInput(e *embedding, in chartInput, patterns []pattern) error {
	info, err := w.statInput(in)
	if err != nil {
		return err
	}
	in.isDir = info.IsDir() && in.inChart != ""
	in.version = fingerprintOf(info)
	e.inputs = append(e.inputs, in)
	e.size += max(info.Size(), chartfiles.HeaderSize)
	w.inputs[in.name] = true
	switch {
	case e.size > manifest.MaxFileSize:
		largest := slices.MaxFunc(e.inputs, func(a, b chartInput) int { return cmp.Compare(a.version.size, b.version.size) })
		return inputError{largest, errInputsTooLarge}
	case strings.Count(in.inChart, "/") >= maxDepth:
		return inputError{in, errTooDeep}
	case !in.isDir:
		return nil
	}

	w.watch[resolve(in.path)] = true
	w.dirs[in.path] = in.version
	entries, err := w.fsys.ReadDir(in.path)
	if err != nil {
		return inputError{in, err}
	}
	for _, entry := range entries {
		child := in.child(entry.Name())
		if excludes(patterns, child.inChart, !entry.Type().IsRegular()) {
			continue
		}
		if entry.Type()&fs.ModeSymlink != 0 {
			w.follow(child.path)
		}
		if err := w.addInput(e, child, patterns); err != nil {
			return err
		}
	}
	return nil
}

// readInputs returns the HelmChart with the content of its inputs. Helm merges the YAML documents of valuesContent
// in their order, so the values files come first.
func (w *walk) readInputs(e *embedding) (file, error) {
	var values strings.Builder
	for _, in := range e.inputs {
		if in.inChart != "" {
			continue
		}
		data, err := w.fsys.ReadRegular(in.path)
		if err != nil {
			return file{}, inputError{in, err}
		}
		text, err := decodeValues(data)
		if err != nil {
			return file{}, inputError{in, err}
		}
		values.WriteString(strings.TrimSuffix(text, "\n") + "\n---\n")
	}

	obj := e.written.Object.(*unstructured.Unstructured).DeepCopy()
	spec := obj.Object["spec"].(map[string]any) // it has the paths
	delete(spec, "valuesFiles")
	if values.Len() > 0 {
		spec["valuesContent"] = values.String() + specField(obj, "valuesContent")
	}
	if e.chart != nil {
		archive, err := w.archiveOf(e.chart)
		if err != nil {
			return file{}, err
		}
		spec["chartContent"] = base64.StdEncoding.EncodeToString(archive)
	}
	d, err := w.parser.Rewrite(e.written, obj)
	if err != nil {
		return file{}, err
	}
	return w.checked(manifest.Result{Documents: []manifest.Document{d}}, nil), nil
}

// decodeValues returns the text of a values file. The error quotes no value.
func decodeValues(data []byte) (string, error) {
	text, _ := textfile.Decode(data) // CheckSyntax reports the error
	if err := chartfiles.CheckValueCount(text); err != nil {
		return "", err
	}
	if problems := manifest.CheckSyntax("", data); len(problems) > 0 {
		return "", fmt.Errorf("line %d: %s", problems[0].Line, problems[0].Message)
	}
	if bytes.Contains(text, []byte(manifest.CiphertextPrefix)) {
		return "", errors.New("SOPS has encrypted it, and only Secrets are decrypted; use spec.valuesSecrets")
	}
	return string(text), nil
}
