// Package kubeletconfig loads the kubelet's configuration: upstream's KubeletConfiguration
// (kubelet.config.k8s.io/v1beta1) from a file and a drop-in directory, and upstream's flags.
//
// Every field has a rule: it is either supported, or rejected unless it has its default value. No
// field is accepted and ignored. In order of precedence, a value comes from a flag, the last
// drop-in that sets it, the file, or the default.
//
// The package has no state, and reads only the files that the caller names.
package kubeletconfig

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Kind is the kind of a configuration file, whose API version is v1beta1.
const Kind = "KubeletConfiguration"

// Sources lists where a configuration comes from. All fields are optional.
type Sources struct {
	File  string // --config
	Dir   string // --config-dir: *.conf files in the tree, in path order
	Flags *Flags
}

// Loaded is a configuration together with the origin of each field.
type Loaded struct {
	// Kubelet has all defaults applied.
	Kubelet v1beta1.KubeletConfiguration

	layers []layer // later ones win
	flags  *Flags
}

// A layer is one configuration file.
type layer struct {
	file     string
	settings manifest.Settings
}

// Place returns where a field such as `authentication.x509.clientCAFile` was set, as FILE:LINE or
// --FLAG. It returns "" for a defaulted field.
func (l *Loaded) Place(field string) string {
	if flag := l.flags.setting(field); flag != "" {
		return "--" + flag
	}
	for _, layer := range slices.Backward(l.layers) {
		if layer.settings.Has(field) {
			return fmt.Sprintf("%s:%d", layer.file, layer.settings.Line(field))
		}
	}
	return ""
}

// Load reads a configuration, applies upstream's defaults and validates it. The error lists every
// problem, one per line.
func Load(s Sources) (*Loaded, error) {
	l := &Loaded{flags: s.Flags}
	written := map[string]any{}
	var errs []error
	if s.File != "" {
		err := l.add(s.File, &written)
		if err == nil {
			// As upstream, defaults that depend on other fields are derived from the file, before
			// the drop-ins apply.
			err = complete(&written, true)
		}
		errs = append(errs, err)
	}
	dropIns, err := dropIns(s.Dir)
	errs = append(errs, err)
	for _, file := range dropIns {
		errs = append(errs, l.add(file, &written))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if err := complete(&written, false); err != nil {
		return nil, err
	}
	s.Flags.apply(written)
	if err := convert(written, &l.Kubelet); err != nil {
		return nil, err
	}
	if err := l.check(); err != nil {
		return nil, err
	}
	return l, nil
}

// Warnings returns one line for each setting that is ineffective or discouraged.
func (l *Loaded) Warnings() []string {
	_, notes, _ := ParseTLS(TLSSettingsOf(&l.Kubelet)) // Load has validated it
	return append(l.flags.Warnings(), notes...)
}

// add reads a file and merges it into written.
func (l *Loaded) add(file string, written *map[string]any) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("kubelet configuration: %w", err)
	}
	settings, err := read(file, data)
	if err != nil {
		return err
	}
	patch, err := generic(settings.Written)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	l.layers = append(l.layers, layer{file, settings})
	*written = merged(*written, patch)
	return nil
}

// read parses the content of one file.
func read(file string, data []byte) (manifest.Settings, error) {
	settings, problems := manifest.ReadSettings[v1beta1.KubeletConfiguration](file, data)
	var errs []error
	for _, f := range problems {
		errs = append(errs, errors.New(f.String()))
	}
	if len(errs) > 0 {
		return settings, errors.Join(errs...)
	}
	if v := v1beta1.SchemeGroupVersion.String(); settings.APIVersion != v || settings.Kind != Kind {
		return settings, fmt.Errorf("%s:%d: apiVersion is %q and kind is %q: set apiVersion: %s and kind: %s",
			file, settings.Line("kind"), settings.APIVersion, settings.Kind, v, Kind)
	}
	return settings, nil
}

// complete applies the defaults to written. With first, which is for the main file, it also merges
// the default eviction thresholds.
func complete(written *map[string]any, first bool) error {
	var k v1beta1.KubeletConfiguration
	if err := convert(*written, &k); err != nil {
		return err
	}
	SetDefaults(&k)
	if first || k.EvictionHard == nil {
		k.EvictionHard = hardEvictions(&k)
	}
	var out map[string]any
	if err := convert(k, &out); err != nil {
		return err
	}
	*written = out
	return nil
}

// dropIns returns the drop-in files under dir, in path order.
func dropIns(dir string) ([]string, error) {
	if dir == "" {
		return nil, nil
	}
	var files []string
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && filepath.Ext(path) == ".conf" {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read --config-dir: %w", err)
	}
	return files, nil
}

// merged returns document with an RFC 7396 merge patch applied: null deletes a key, maps are
// merged, and other values are replaced.
func merged(document, patch map[string]any) map[string]any {
	out := make(map[string]any, len(document)+len(patch))
	maps.Copy(out, document)
	for name, value := range patch {
		switch change := value.(type) {
		case nil:
			delete(out, name)
		case map[string]any:
			before, _ := out[name].(map[string]any)
			out[name] = merged(before, change)
		default:
			out[name] = value
		}
	}
	return out
}

// convert converts a configuration between representations through JSON.
func convert(from, to any) error {
	data, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(data, to)
	}
	if err != nil {
		return fmt.Errorf("kubelet configuration: %w", err)
	}
	return nil
}

// generic decodes a JSON object, preserving numbers exactly.
func generic(data []byte) (map[string]any, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	var out map[string]any
	err := dec.Decode(&out)
	return out, err
}

// check applies the field rules and upstream's validation. Each error names where the field was
// set.
func (l *Loaded) check() error {
	var errs []error
	report := func(field, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s%s: %s", prefix(l.Place(field)), field, fmt.Sprintf(format, args...)))
	}
	if err := checkRules(&l.Kubelet, report); err != nil {
		return err
	}
	checkGates(l.Kubelet.FeatureGates, l.Kubelet.ServerTLSBootstrap, report)
	validate(&l.Kubelet, report)
	slices.SortFunc(errs, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}

// prefix formats place as a message prefix.
func prefix(place string) string {
	if place == "" {
		return ""
	}
	return place + ": "
}

// lookup returns the value at a dotted path of document, and whether it exists.
func lookup(document map[string]any, field string) (any, bool) {
	var at any = document
	for step := range strings.SplitSeq(field, ".") {
		mapping, ok := at.(map[string]any)
		if !ok {
			return nil, false
		}
		if at, ok = mapping[step]; !ok {
			return nil, false
		}
	}
	return at, true
}

// store sets the value at a dotted path of document.
func store(document map[string]any, field string, value any) {
	steps := strings.Split(field, ".")
	for _, step := range steps[:len(steps)-1] {
		below, ok := document[step].(map[string]any)
		if !ok {
			below = map[string]any{}
			document[step] = below
		}
		document = below
	}
	document[steps[len(steps)-1]] = value
}
