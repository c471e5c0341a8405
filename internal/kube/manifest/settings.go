package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// Settings is a document that is not an API object, such as a configuration file, decoded as
// strictly as a manifest.
type Settings struct {
	// Written is the document as JSON.
	Written json.RawMessage
	// APIVersion and Kind are the document's declared type.
	APIVersion, Kind string

	root *value
}

// Line returns the line of a field such as `a.b[0]`, or of the nearest enclosing field that is
// present. Lines start at 1.
func (s Settings) Line(field string) int {
	if s.root == nil {
		return 1
	}
	line, _ := s.root.positions().locate(field)
	return line
}

// Has reports whether a field is present and not null.
func (s Settings) Has(field string) bool {
	v := s.root
	for _, step := range pathSteps(field) {
		v = v.get(step)
	}
	return v != nil && !v.isNull()
}

// A Documented is a type of settings whose fields are not in the API reference.
type Documented interface {
	// Reference returns the page that remedies refer to.
	Reference() string
}

// ReadSettings checks a single-document file against the struct type T: every key must be a field
// of T and appear once, and every value must have the field's type. The file name appears in
// problems and selects JSON or YAML.
func ReadSettings[T any](file string, data []byte) (Settings, []Problem) {
	return readSettings[T](decoder{file: file}, data)
}

// ReadConfidentialSettings is like [ReadSettings] for a file that may contain secrets. Its problems
// quote no value.
func ReadConfidentialSettings[T any](file string, data []byte) (Settings, []Problem) {
	return readSettings[T](decoder{file: file, confidential: true}, data)
}

func readSettings[T any](d decoder, data []byte) (Settings, []Problem) {
	var s Settings
	file := d.file
	data, err := textfile.DecodeConfig(data)
	if err != nil {
		d.problems = append(d.problems, textProblem(err, 0))
	}
	for chunk := range split(file, data) {
		root, problems := chunk.tree()
		switch {
		case len(problems) > 0:
			d.problems = append(d.problems, problems...)
		case root == nil || root.isNull(): // only comments
		case s.root != nil:
			d.report(root.line, root.col, ReasonDuplicate, "", "a second document", "", "remove it: the file must contain a single document")
		default:
			s.root = root
		}
	}

	if s.root == nil && len(d.problems) == 0 {
		d.report(1, 1, ReasonSyntax, "", "the file is empty", "", "add apiVersion, kind and the settings")
	}
	if len(d.problems) == 0 {
		d.check(s.root, reflect.TypeFor[T]())
		d.sort()
	}
	if len(d.problems) == 0 {
		s.APIVersion = s.root.str("apiVersion")
		s.Kind = s.root.str("kind")
		s.Written, err = json.Marshal(s.root.generic())
		if err != nil {
			d.report(s.root.line, s.root.col, ReasonSyntax, "", err.Error(), "", "")
		} else if err := checkDecodable[T](s.Written); err != nil {
			d.report(s.root.line, s.root.col, ReasonWrongType, "", err.Error(), "", "")
		}
	}

	for i := range d.problems {
		d.problems[i].File = file
	}
	return s, d.problems
}

// checkDecodable returns an error if written, having passed the strict check, still does not decode into
// T.
func checkDecodable[T any](written []byte) error {
	dec := json.NewDecoder(bytes.NewReader(written))
	dec.DisallowUnknownFields()
	if err := dec.Decode(new(T)); err != nil {
		return fmt.Errorf("not readable: %w", err)
	}
	return nil
}
