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

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/gitrepo"
)

// Load reads a configuration file. It rejects unknown fields, because a user would rely on a field
// that is silently ignored.
func Load(path string) (Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Config{}, fmt.Errorf("configuration: %w", err)
	}
	if data, err = textfile.DecodeConfig(data); err != nil {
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
			if typeErr.Type.Kind() == reflect.String && (typeErr.Value == "number" || typeErr.Value == "bool") {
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
	var doc, more yamlv3.Node
	if err := dec.Decode(&doc); err != nil && !errors.Is(err, io.EOF) {
		if line := textfile.TabIndented(data); line > 0 {
			return fmt.Errorf("%w (line %d is indented with a tab; use spaces)", err, line)
		}
		return err
	}
	switch err := dec.Decode(&more); {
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
	for keys := doc.Content[0].Content; len(keys) > 0; keys = keys[2:] {
		switch keys[0].Value {
		case "kubelet":
			errs = append(errs, checkKubelet(keys[1])...)
		case "snapshots":
			errs = append(errs, checkSection[Snapshots]("snapshots", keys[1])...)
		case "manifestRepository":
			errs = append(errs, checkSection[gitrepo.Settings]("manifestRepository", keys[1])...)
		case "manifestURL":
			errs = append(errs, checkManifestURL(keys[1])...)
		default:
			if t, ok := fieldTypes(reflect.TypeFor[Config]())[keys[0].Value]; ok {
				errs = append(errs, checkNested(keys[1], t, keys[0].Value)...)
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
	for keys := mapping.Content; len(keys) > 0; keys = keys[2:] {
		name := keys[0].Value
		line := keys[0].Line
		if err := check(name, keys[1]); err != nil {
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
	if errs := checkNested(value, fieldTypes(reflect.TypeFor[T]())[name], section+"."+name); len(errs) > 0 {
		return errors.Unwrap(errs[0]) // the caller adds a line number
	}
	text, err := yamlv3.Marshal(map[string]*yamlv3.Node{name: value})
	if err != nil {
		return err
	}
	var settings T
	if err := yaml.UnmarshalStrict(text, &settings); err != nil {
		why := err
		for next := errors.Unwrap(why); next != nil; next = errors.Unwrap(why) {
			why = next // the decoder's wrapping means nothing to the file's author
		}
		if typeErr, ok := errors.AsType[*json.UnmarshalTypeError](why); ok {
			return fmt.Errorf("%s.%s: want %s, not %s%s", section, name, typeErr.Type.Kind(), typeErr.Value, quoteHint(typeErr, value))
		}
		return fmt.Errorf("%s.%s: %s", section, name, strings.TrimPrefix(why.Error(), "json: "))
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
	var hints []string
	for fields := value.Content; value.Kind == yamlv3.MappingNode && len(fields) > 0; fields = fields[2:] {
		if v := fields[1]; v.Kind == yamlv3.ScalarNode && v.Tag != "!!str" {
			hints = append(hints, fmt.Sprintf("%s: %q", fields[0].Value, v.Value))
		}
	}
	if len(hints) == 0 {
		return ""
	}
	return ": write " + strings.Join(hints, ", ")
}

// jsonFields returns the JSON names of a struct's fields.
func jsonFields(of reflect.Type) []string {
	var names []string
	for field := range of.Fields() {
		if field.Anonymous && field.Tag.Get("json") == "" {
			names = append(names, jsonFields(field.Type)...)
		}
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}
	return names
}
