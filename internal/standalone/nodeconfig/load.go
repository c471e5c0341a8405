package nodeconfig

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	yamlv3 "go.yaml.in/yaml/v3"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// Load reads a configuration file. It rejects unknown fields, because a user would rely on a field
// that is silently ignored.
func Load(path string) (Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Config{}, fmt.Errorf("configuration: %w", err)
	}
	data, err = textfile.DecodeConfig(data)
	if err != nil {
		return Config{}, fmt.Errorf("configuration %s: %w", path, err)
	}

	var file struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Config
	}
	if err := checkShape(data); err != nil {
		return Config{}, fmt.Errorf("configuration %s: %w", path, err)
	}
	if err := yaml.UnmarshalStrict(data, &file); err != nil {
		if typeErr, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			field := typeErr.Field[strings.LastIndex(typeErr.Field, ".")+1:]
			err = fmt.Errorf("%s: want %s, not %s", field, typeErr.Type.Kind(), typeErr.Value)
			isUnquoted := typeErr.Value == "number" || typeErr.Value == "bool"
			if typeErr.Type.Kind() == reflect.String && isUnquoted {
				err = fmt.Errorf("%w: quote the value, and give a duration its unit, such as \"30s\"", err)
			}
		}
		return Config{}, fmt.Errorf("configuration %s: %w", path, err)
	}
	if file.APIVersion != APIVersion || file.Kind != Kind {
		return Config{}, fmt.Errorf("configuration %s: apiVersion is %q and kind is %q; want %q and %q",
			path, file.APIVersion, file.Kind, APIVersion, Kind)
	}
	return file.Config, nil
}

// fileFields are the top-level keys of a configuration file.
var fileFields = append([]string{"apiVersion", "kind"}, jsonFields(reflect.TypeFor[Config]())...)

// checkShape rejects, with a line number, what the decoder would accept or report without one: a
// second document, an unknown field, a duplicate field.
func checkShape(data []byte) error {
	dec := yamlv3.NewDecoder(bytes.NewReader(data))
	var doc, secondDoc yamlv3.Node
	if err := dec.Decode(&doc); err != nil && !errors.Is(err, io.EOF) {
		if line := textfile.TabIndented(data); line > 0 {
			return fmt.Errorf("%w (line %d is indented with a tab; use spaces)", err, line)
		}
		return err
	}
	switch err := dec.Decode(&secondDoc); {
	case err == nil:
		return errors.New("the file contains more than one document")
	case !errors.Is(err, io.EOF):
		return fmt.Errorf("the file contains more than one document: %w", err)
	}
	if doc.Kind != yamlv3.DocumentNode || doc.Content[0].Kind != yamlv3.MappingNode {
		return fmt.Errorf("the file contains no fields (it must begin with \"apiVersion: %s\")", APIVersion)
	}

	errs := checkFields(doc.Content[0], "", func(name string, value *yamlv3.Node) error {
		if name == "plegThreshold" {
			return checkDuration(name, value)
		}
		if !slices.Contains(fileFields, name) {
			return unknownTopField(name)
		}
		return nil
	})

	types := fieldTypes(reflect.TypeFor[Config]())
	// The content of a YAML mapping alternates between keys and values.
	for pair := range slices.Chunk(doc.Content[0].Content, 2) {
		name := pair[0].Value
		value := pair[1]
		switch name {
		case "kubelet":
			errs = append(errs, checkKubelet(value)...)
		case "snapshots":
			errs = append(errs, checkSection[Snapshots]("snapshots", value)...)
		case "manifestRepository":
			errs = append(errs, checkSection[gitrepo.Settings]("manifestRepository", value)...)
		case "manifestURL":
			errs = append(errs, checkManifestURL(value)...)
		default:
			if t, ok := types[name]; ok {
				errs = append(errs, checkNested(value, t, name)...)
			}
		}
	}
	return errors.Join(errs...)
}

// checkDuration reports an invalid duration with the field's name, which the decoder omits.
func checkDuration(name string, value *yamlv3.Node) error {
	if _, err := time.ParseDuration(value.Value); err != nil && value.Tag != "!!null" {
		return fmt.Errorf("%s: %q is not a duration, such as 3m", name, value.Value)
	}
	return nil
}

// checkFields returns an error with a line number for each field of mapping that is duplicated or
// that check rejects. Field names are reported with prefix.
func checkFields(mapping *yamlv3.Node, prefix string, check func(name string, value *yamlv3.Node) error) []error {
	var errs []error
	seen := map[string]bool{}
	for pair := range slices.Chunk(mapping.Content, 2) {
		name := pair[0].Value
		line := pair[0].Line
		if err := check(name, pair[1]); err != nil {
			errs = append(errs, fmt.Errorf("line %d: %w", line, err))
		} else if seen[name] {
			errs = append(errs, fmt.Errorf("line %d: field %q is set twice", line, prefix+name))
		}
		seen[name] = true
	}
	return errs
}

// urlFields maps upstream's fields for the "http" pod source to their equivalents here.
var urlFields = map[string]string{
	"staticPodURL": "manifestURL.url", "staticPodURLHeader": "manifestURL.headers", "httpCheckFrequency": "manifestURL.period",
}

// checkManifestURL checks the keys and value types of the manifestURL section, reporting line
// numbers.
func checkManifestURL(section *yamlv3.Node) []error {
	if section.Tag == "!!null" {
		return nil
	}
	if section.Kind != yamlv3.MappingNode {
		return []error{fmt.Errorf("line %d: manifestURL must be a mapping (beginning with \"url:\")", section.Line)}
	}
	fields := jsonFields(reflect.TypeFor[manifesturl.Source]())
	return checkFields(section, "manifestURL.", func(name string, value *yamlv3.Node) error {
		if !slices.Contains(fields, name) {
			return unknownField("manifestURL.", name, fields)
		}
		return decodeField[manifesturl.Source]("manifestURL", name, value)
	})
}

// checkKubelet checks the keys and value types of the kubelet section, reporting line numbers.
func checkKubelet(section *yamlv3.Node) []error {
	if section.Tag == "!!null" {
		return nil
	}
	if section.Kind != yamlv3.MappingNode {
		return []error{fmt.Errorf("line %d: kubelet must be a mapping", section.Line)}
	}
	supported := jsonFields(reflect.TypeFor[KubeletSettings]())
	upstream := jsonFields(reflect.TypeFor[kubeletconfig.KubeletConfiguration]())
	return checkFields(section, "kubelet.", func(name string, value *yamlv3.Node) error {
		switch {
		case slices.Contains(supported, name):
			return decodeField[KubeletSettings]("kubelet", name, value)
		case name == "apiVersion" || name == "kind":
			return fmt.Errorf("kubelet.%s: remove it; the section is versioned with the whole file", name)
		case urlFields[name] != "":
			return fmt.Errorf("kubelet.%s: use %s instead", name, urlFields[name])
		case slices.Contains(upstream, name):
			return fmt.Errorf("kubelet.%s is a field of KubeletConfiguration that this version does not support; remove it (supported fields: %s)",
				name, strings.Join(supported, ", "))
		default:
			return unknownField("kubelet.", name, supported)
		}
	})
}

// decodeField decodes one value of a section of type T, so that an error names the field. Decoding
// the whole file does not always do that.
func decodeField[T any](section, name string, value *yamlv3.Node) error {
	types := fieldTypes(reflect.TypeFor[T]())
	if errs := checkNested(value, types[name], section+"."+name); len(errs) > 0 {
		return errors.Unwrap(errs[0]) // the caller adds a line number
	}

	text, err := yamlv3.Marshal(map[string]*yamlv3.Node{name: value})
	if err != nil {
		return err
	}
	var settings T
	if err := yaml.UnmarshalStrict(text, &settings); err != nil {
		cause := err
		for errors.Unwrap(cause) != nil {
			cause = errors.Unwrap(cause) // the decoder's wrapping means nothing to the file's author
		}
		if typeErr, ok := errors.AsType[*json.UnmarshalTypeError](cause); ok {
			return fmt.Errorf("%s.%s: want %s, not %s%s", section, name, typeErr.Type.Kind(), typeErr.Value, quoteHint(typeErr, value))
		}
		return fmt.Errorf("%s.%s: %s", section, name, strings.TrimPrefix(cause.Error(), "json: "))
	}
	return nil
}

// quoteHint suggests how to quote a value that YAML parsed as a non-string where a string is
// required. It returns "" if it cannot identify the value.
func quoteHint(typeErr *json.UnmarshalTypeError, value *yamlv3.Node) string {
	if typeErr.Type.Kind() != reflect.String {
		return ""
	}
	if value.Kind == yamlv3.ScalarNode {
		return ": quote the value, and give a duration its unit, such as \"30s\""
	}
	if value.Kind != yamlv3.MappingNode {
		return ""
	}

	var hints []string
	for pair := range slices.Chunk(value.Content, 2) {
		if v := pair[1]; v.Kind == yamlv3.ScalarNode && v.Tag != "!!str" {
			hints = append(hints, fmt.Sprintf("%s: %q", pair[0].Value, v.Value))
		}
	}
	if len(hints) == 0 {
		return ""
	}
	return ": write " + strings.Join(hints, ", ")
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
