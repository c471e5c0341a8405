// Package kubeletconfig loads the kubelet's configuration: upstream's KubeletConfiguration
// (kubelet.config.k8s.io/v1beta1) from a file and a drop-in directory, and upstream's flags.
//
// Nothing is ignored silently. A setting that Holdfast lacks is rejected if a workload would depend
// on it, and otherwise accepted with one warning. In order of precedence, a value comes from a flag,
// the last drop-in that sets it, the file, or the default.
//
// The package has no state, and reads only the files that the caller names.
package kubeletconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"

	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/kubelet/config/v1beta1"
	netutils "k8s.io/utils/net"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Kind is the kind of a configuration file, whose API version is v1beta1.
const Kind = "KubeletConfiguration"

// Sources lists where a configuration comes from. All fields are optional.
type Sources struct {
	File  string // --config
	Dir   string // --config-dir: *.conf files in the tree, in path order
	Flags *Flags
	// Strict rejects what a starting kubelet only warns about: unknown fields and feature gates,
	// duplicate keys, and documents after the first.
	Strict bool
}

// Loaded is a configuration together with the origin of each field.
type Loaded struct {
	// Kubelet has all defaults applied.
	Kubelet v1beta1.KubeletConfiguration
	Keys    KeyAlgorithms

	layers   []layer // later ones win
	flags    *Flags
	strict   bool
	warnings []string
}

// A layer is one configuration file.
type layer struct {
	file     string
	settings manifest.Settings
}

// Place returns where a field such as `authentication.x509.clientCAFile` was set, as FILE:LINE or
// --FLAG. It returns "" for a defaulted field.
func (l *Loaded) Place(field string) string {
	if place := l.flags.place(field); place != "" {
		return place
	}
	for _, layer := range slices.Backward(l.layers) {
		if layer.settings.Has(field) {
			return fmt.Sprintf("%s:%d", layer.file, layer.settings.Line(field))
		}
	}
	return ""
}

// Load reads a configuration, applies upstream's defaults and validates it. The error lists every
// problem, one per line. So that the caller can find further problems, the result is never nil: it
// lacks the values that could not be read.
func Load(s Sources) (*Loaded, error) {
	l := &Loaded{Kubelet: Default(), flags: s.Flags, strict: s.Strict}
	// document is the configuration as decoded JSON. Each source is applied to it in turn.
	//
	// Upstream derives the default of nodeStatusReportFrequency from nodeStatusUpdateFrequency only in the
	// main file. Without a main file, the default is therefore fixed here.
	document := map[string]any{"nodeStatusReportFrequency": "5m"}
	var errs []error
	if s.File != "" {
		var err error
		document, err = l.read(s.File)
		// As upstream, defaults that depend on other fields are derived from the file, and its
		// paths are resolved, before the drop-ins apply.
		errs = append(errs, err)
		errs = append(errs, resolvePaths(document, filepath.Dir(s.File), mainFilePathFields...))
		errs = append(errs, applyDefaults(&document, true))
	}

	dropIns, err := dropIns(s.Dir)
	errs = append(errs, err)
	for _, file := range dropIns {
		patch, err := l.read(file)
		document = merged(document, patch)
		errs = append(errs, err)
	}
	errs = append(errs, applyDefaults(&document, false))
	errs = append(errs, s.Flags.apply(document))
	errs = append(errs, resolvePaths(document, ".", pathFields...))

	var content fileContent
	if err := convert(document, &content); err != nil {
		errs = append(errs, err)
		return l, errors.Join(errs...)
	}

	l.Kubelet, l.Keys = content.KubeletConfiguration, content.KeyAlgorithms
	normalize(&l.Kubelet)
	errs = append(errs, l.check())
	return l, errors.Join(errs...)
}

// Warnings returns one line for each setting that is ineffective or discouraged.
func (l *Loaded) Warnings() []string {
	_, notes, _ := ParseTLS(TLSSettingsOf(&l.Kubelet)) // Load has reported the errors
	return slices.Concat(l.flags.Warnings(), l.warnings, notes)
}

// mainFilePathFields are the fields that may contain a relative path in the main file.
var mainFilePathFields = append([]string{"podLogsDir"}, pathFields...)

// pathFields are the fields that may contain a relative path in any source.
var pathFields = []string{"staticPodPath", "authentication.x509.clientCAFile", "tlsCertFile", "tlsPrivateKeyFile", "resolvConf", "volumePluginDir"}

// resolvePaths makes the relative paths in fields of document absolute, starting at dir.
func resolvePaths(document map[string]any, dir string, fields ...string) error {
	for _, field := range fields {
		value, _ := lookup(document, field)
		if path, _ := value.(string); path != "" && !filepath.IsAbs(path) {
			absolute, err := filepath.Abs(filepath.Join(dir, path))
			if err != nil {
				return fmt.Errorf("%s: %w", field, err)
			}
			store(document, field, absolute)
		}
	}
	return nil
}

// normalize rewrites the values that upstream interprets when it uses them.
func normalize(k *v1beta1.KubeletConfiguration) {
	k.Address = canonicalIP(k.Address)
	k.HealthzBindAddress = canonicalIP(k.HealthzBindAddress)
	k.ClusterDNS = slices.DeleteFunc(k.ClusterDNS, func(server string) bool { return server == "" })
	for i, server := range k.ClusterDNS {
		k.ClusterDNS[i] = canonicalIP(server)
	}
	if on, set := k.FeatureGates[gatePullRecords]; set && !on {
		k.ImagePullCredentialsVerificationPolicy = v1beta1.NeverVerify
	}
}

// dropUnusedEvictions removes the eviction settings that upstream ignores. They typically remain in
// a distribution's file when a flag or drop-in replaces the thresholds.
func dropUnusedEvictions(k *v1beta1.KubeletConfiguration, warn reportFunc) {
	enabled := func(amount string) bool { return amount != "" && amount != "0%" && amount != "100%" }
	for _, signal := range slices.Sorted(maps.Keys(k.EvictionMinimumReclaim)) {
		if !enabled(k.EvictionHard[signal]) && !enabled(k.EvictionSoft[signal]) {
			warn("evictionMinimumReclaim["+signal+"]", noEffect+"the signal has no threshold")
			delete(k.EvictionMinimumReclaim, signal)
		}
	}
	for _, signal := range slices.Sorted(maps.Keys(k.EvictionSoftGracePeriod)) {
		if _, ok := k.EvictionSoft[signal]; !ok {
			warn("evictionSoftGracePeriod["+signal+"]", noEffect+"the signal has no soft threshold")
			delete(k.EvictionSoftGracePeriod, signal)
		}
	}
	if k.EvictionMaxPodGracePeriod < 0 {
		warn("evictionMaxPodGracePeriod", "is negative, which means the shortest grace period, as 0 does")
		k.EvictionMaxPodGracePeriod = 0
	}
}

// canonicalIP removes the leading zeros that upstream allows in an IPv4 address.
func canonicalIP(text string) string {
	if ip := netutils.ParseIPSloppy(text); ip != nil && net.ParseIP(text) == nil {
		return ip.String()
	}
	return text
}

// applyDefaults applies the defaults to a document. mergeDefaultEvictionSettings takes effect only in the
// main file.
func applyDefaults(document *map[string]any, isMainFile bool) error {
	var content fileContent
	if err := convert(*document, &content); err != nil {
		return err
	}
	k := &content.KubeletConfiguration
	SetDefaults(k)
	if isMainFile || k.EvictionHard == nil {
		k.EvictionHard = hardEvictions(k)
	}
	var out map[string]any
	if err := convert(Document(k, content.KeyAlgorithms), &out); err != nil {
		return err
	}
	*document = out
	return nil
}

// Document returns k and keys for encoding as a file. Unlike the encoding of k itself, it retains evictionHard and
// enforceNodeAllocatable when they are empty, because empty and absent differ in meaning.
func Document(k *v1beta1.KubeletConfiguration, keys KeyAlgorithms) any {
	return struct {
		*v1beta1.KubeletConfiguration `json:",inline"`
		KeyAlgorithms                 `json:",inline"`
		EvictionHard                  map[string]string `json:"evictionHard"`
		EnforceNodeAllocatable        []string          `json:"enforceNodeAllocatable"`
	}{k, keys, k.EvictionHard, k.EnforceNodeAllocatable}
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

// convert converts a configuration between representations through JSON. As upstream, field names
// are case-sensitive.
func convert(from, to any) error {
	data, err := json.Marshal(from)
	if err == nil {
		err = utiljson.Unmarshal(data, to)
	}
	if err != nil {
		return fmt.Errorf("kubelet configuration: %w", err)
	}
	return nil
}

// check applies the field rules and upstream's validation. Each message names where the field was
// set.
func (l *Loaded) check() error {
	var problems, warnings []string
	line := func(field, separator, format string, args []any) string {
		return prefix(l.Place(field)) + field + separator + fmt.Sprintf(format, args...)
	}
	reject := func(field, format string, args ...any) { problems = append(problems, line(field, ": ", format, args)) }
	warn := func(field, format string, args ...any) { warnings = append(warnings, line(field, " ", format, args)) }
	reportUnknown := warn
	if l.strict {
		reportUnknown = reject
	}
	var errs []error
	errs = append(errs, checkRules(&l.Kubelet, reject, warn))
	errs = append(errs, checkGates(&l.Kubelet, reject, warn, reportUnknown))
	dropUnusedEvictions(&l.Kubelet, warn)
	checkSizes(&l.Kubelet, warn)
	validate(&l.Kubelet, reject)
	l.Keys.validate(reject)
	l.warnings = append(l.warnings, warnings...)
	slices.Sort(problems)
	for _, problem := range problems {
		errs = append(errs, errors.New(problem))
	}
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
		at, ok = mapping[step]
		if !ok {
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
