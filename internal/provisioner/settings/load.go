package settings

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// DefaultDir is where upstream's DaemonSet mounts the ConfigMap.
const DefaultDir = "/etc/provisioner/config"

// maxFileSize is the size limit of a ConfigMap, in bytes.
const maxFileSize = 1 << 20

// Load parses a directory that has one file for each key.
func Load(dir string) (s *Settings, warnings []string, err error) {
	return new(Loader).Load(dir)
}

// A Loader loads a directory repeatedly, and parses its files only if they have changed. The zero value is
// ready for use.
type Loader struct {
	// These belong to the last valid configuration.
	data     map[string]string
	settings *Settings
	warnings []string
}

// Load is like the function [Load]. Its results are shared with later calls, and must not be modified.
func (l *Loader) Load(dir string) (s *Settings, warnings []string, err error) {
	data, err := read(dir)
	if err == nil && l.settings != nil && maps.Equal(data, l.data) {
		return l.settings, l.warnings, nil
	}
	if err == nil {
		s, warnings, err = Parse(data)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("configuration in %s: %w", dir, err)
	}
	*l = Loader{data: data, settings: s, warnings: warnings}
	return s, warnings, nil
}

// read returns the files of one version of the directory. The kubelet updates
// a ConfigMap by swapping the link ..data, and then removes the old version. So
// read starts again if the link has changed while it read the files.
func read(dir string) (map[string]string, error) {
	link := filepath.Join(dir, "..data")
	for {
		version, err := os.Readlink(link)
		if err != nil {
			return readFiles(dir)
		}
		data, err := readFiles(link)
		if now, _ := os.Readlink(link); now == version {
			return data, err
		}
	}
}

func readFiles(dir string) (map[string]string, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	data := map[string]string{}
	for _, f := range files {
		if f.IsDir() || strings.HasPrefix(f.Name(), ".") {
			continue
		}
		text, _, err := regularfile.ReadAll(filepath.Join(dir, f.Name()), maxFileSize)
		if err != nil {
			return nil, err
		}
		data[f.Name()] = string(text)
	}
	return data, nil
}

// Parse returns the complete settings for the data of a ConfigMap. Like upstream, it accepts YAML
// 1.1 and keys in any case. An unknown or repeated key is a warning rather than an error, so that any
// ConfigMap that upstream accepts continues to work.
func Parse(data map[string]string) (s *Settings, warnings []string, err error) {
	s = &Settings{}
	var errs []error
	var ignored []ignoredKey
	for _, key := range slices.Sorted(maps.Keys(data)) {
		field, warning := lookup(reflect.TypeFor[Settings](), key)
		if warning != "" {
			warnings = append(warnings, warning)
			continue
		}
		var tree any
		text, err := textfile.DecodeConfig([]byte(data[key]))
		if err == nil {
			err = yaml.Unmarshal(text, &tree)
		}
		if err == nil && tree != nil {
			target := reflect.ValueOf(s).Elem().FieldByIndex(field.Index)
			err = yaml.Unmarshal(text, target.Addr().Interface())
		}
		root := value{key, tree, field.Type}
		switch line := textfile.TabIndented(text); {
		case err != nil && tree == nil && line > 0:
			errs = append(errs, fmt.Errorf("%s, line %d: not valid YAML: indent with spaces, not with a tab", key, line))
		case err != nil:
			errs = append(errs, root.explain(err))
		}
		for _, k := range append(root.ignoredKeys(), droppedByDecoder(key, text)...) {
			ignored = append(ignored, k)
			warnings = append(warnings, k.String())
		}
	}

	if len(errs) > 0 {
		return nil, nil, errors.Join(errs...)
	}
	if err := s.Complete(); err != nil {
		// A misspelt key is the likely reason why a required one is missing.
		for _, warning := range warnings {
			err = errors.Join(err, errors.New(warning))
		}
		return nil, nil, err
	}
	return s, slices.Concat(warnings, s.freezeSelectors(ignored), s.suspiciousSizes()), nil
}

// lookup returns the field of the struct t that key sets, or a warning.
func lookup(t reflect.Type, key string) (_ reflect.StructField, warning string) {
	var known []string
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "-" {
			continue
		}
		if strings.EqualFold(name, key) {
			return field, ""
		}
		known = append(known, name)
	}
	return reflect.StructField{}, fmt.Sprintf("unknown key %q has no effect; the keys are %s", key, strings.Join(known, ", "))
}
