package nodeconfig

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// configFile is the content of a configuration file.
type configFile struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Config
	RemovedSettings
}

// Reference implements [manifest.Documented].
func (configFile) Reference() string { return "docs/reference/configuration.md" }

// A FileError is the problems of a configuration file that cannot be decoded.
type FileError struct {
	Path string
	Err  error
}

func (e *FileError) Error() string { return "configuration " + e.Path + ": " + e.Err.Error() }

func (e *FileError) Unwrap() error { return e.Err }

// Load reads a configuration file. It rejects unknown fields, because a user would rely on a field
// that is silently ignored. Its errors quote no value, since URLs and headers contain credentials.
func Load(path string) (Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Config{}, fmt.Errorf("configuration: %w", err)
	}
	cfg, err := parse(data)
	if err != nil {
		return Config{}, &FileError{Path: path, Err: err}
	}
	return cfg, nil
}

func parse(data []byte) (Config, error) {
	text, err := textfile.DecodeConfig(data)
	if err != nil {
		return Config{}, err
	}
	var file configFile
	errDecode := yaml.UnmarshalStrict(text, &file)

	positions, problems := manifest.ReadConfidentialSettings[configFile]("", text)
	if errDecode == nil {
		problems = slices.DeleteFunc(problems, tolerated)
		problems = append(problems, file.problems(positions.Line)...)
	}
	var errs []error
	for _, p := range problems {
		if p.Reason == manifest.ReasonSyntax {
			p.Field = unquotedKey(text, p.Line)
		}
		errs = append(errs, describe(p))
	}

	switch {
	case len(errs) > 0:
		return Config{}, errors.Join(errs...)
	case errDecode != nil:
		return Config{}, errors.New("a key is repeated by a merge (<<), or is not a string; write the keys out, in quotes")
	case file.APIVersion != APIVersion || file.Kind != Kind:
		return Config{}, fmt.Errorf("apiVersion and kind: want %q and %q", APIVersion, Kind)
	}
	file.Disks.NoteEmptyKeys(text)
	for _, s := range file.present() {
		file.Removed = append(file.Removed, s.field)
	}
	return file.Config, nil
}

// needsQuotes matches a key whose value begins with a character that YAML reserves, as a schedule does.
var needsQuotes = regexp.MustCompile(`^\s*(\w+): +[@*%]`)

// unquotedKey returns the key in a line if its value needs quotes, and otherwise "".
func unquotedKey(text []byte, line int) string {
	lines := strings.Split(string(text), "\n")
	if match := needsQuotes.FindStringSubmatch(lines[min(max(line, 1), len(lines))-1]); match != nil {
		return match[1]
	}
	return ""
}

// exactCase matches the fields whose case has mattered in every release.
var exactCase = regexp.MustCompile(`^((kubelet|snapshots|manifestRepository|manifestURL)\.)?\w+$`)

// tolerated reports whether a problem of a file that decodes is no error. Nodes run with what the decoder
// accepts: a key in another case, or a number in place of a string.
func tolerated(p manifest.Problem) bool {
	return p.Reason == manifest.ReasonWrongType || p.Reason == manifest.ReasonUnknownField && !exactCase.MatchString(p.Field)
}

// replacements are the remedies for the fields of a KubeletConfiguration that have another place here.
var replacements = map[string]string{
	"apiVersion":         "remove it; the section is versioned with the whole file",
	"kind":               "remove it; the section is versioned with the whole file",
	"staticPodURL":       "use manifestURL.url instead",
	"staticPodURLHeader": "use manifestURL.headers instead",
	"httpCheckFrequency": "use manifestURL.period instead",
}

// describe returns a problem as an error with its line, field and remedy.
func describe(p manifest.Problem) error {
	if name, ok := strings.CutPrefix(p.Field, "kubelet."); ok && p.Reason == manifest.ReasonUnknownField {
		if remedy := replacements[name]; remedy != "" {
			return fmt.Errorf("line %d: %s: %s", p.Line, p.Field, remedy)
		}
		if slices.Contains(jsonFields(reflect.TypeFor[kubeletconfig.KubeletConfiguration]()), name) {
			return fmt.Errorf("line %d: %s is a field of KubeletConfiguration that this version does not support; remove it", p.Line, p.Field)
		}
	}
	return fmt.Errorf("line %d: %s", p.Line, manifest.Problem{Field: p.Field, Message: p.Message, Hint: p.Hint})
}

// LineOf returns the line of a configuration file that sets a field, or else the line of
// the field's section. It returns 0 if the file has neither.
func LineOf(path, field string) int {
	data, _ := os.ReadFile(path) // an unreadable file has no lines
	positions, _ := manifest.ReadConfidentialSettings[configFile]("", data)
	section := field[:strings.IndexAny(field+".", ".[")]
	if section == "" || !positions.Has(section) {
		return 0
	}
	return positions.Line(field)
}

// Locate adds the place in a configuration file to each of the errors of [Config.Complete].
func Locate(path string, err error) error {
	return fielderror.Locate(err, func(field string) string {
		if line := LineOf(path, field); line > 0 {
			return fmt.Sprintf("%s:%d", path, line)
		}
		return ""
	})
}

// jsonFields returns the JSON names of a struct's fields.
func jsonFields(t reflect.Type) []string {
	var names []string
	for field := range t.Fields() {
		if field.Anonymous && field.Tag.Get("json") == "" {
			names = append(names, jsonFields(field.Type)...)
		}
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" {
			names = append(names, name)
		}
	}
	return names
}
