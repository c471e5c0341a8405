package kubeletconfig

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/kubelet/config/v1beta1"
)

// Flags holds the upstream kubelet's command-line flags, both those that set a configuration field
// and those that have none. The zero value is ready for AddTo. It is not safe for concurrent use.
type Flags struct {
	ConfigFile string // --config; optional
	ConfigDir  string // --config-dir; optional

	Kubeconfig          string // address of and credentials for the API server
	BootstrapKubeconfig string // credentials for requesting a client certificate; optional
	CertDir             string // certificate directory; default: pki in RootDir
	RootDir             string // holds pod volumes and the kubelet's state

	HostnameOverride string // the Node's name; default: the host name
	NodeIP           string // one address or a dual-stack pair; default: by the default route
	CloudProvider    string // empty or "external"
	NodeLabels       map[string]string

	CredentialProviderConfig string // configuration of the image credential providers
	CredentialProviderBinDir string // directory of the credential provider binaries

	fields map[string]fieldFlag // the flags that were set, by field
	others []otherFlag
}

// A fieldFlag is a flag that was set for a configuration field.
type fieldFlag struct {
	name  string
	value any // as encoding/json would decode it
}

// An otherFlag is a flag that has no field and no effect.
type otherFlag struct {
	name, value string
}

// unusedFlags lists the unsupported flags that have no field. A flag with a remedy accepts only its
// default value. The others come from upstream's libraries and are accepted with a warning.
var unusedFlags = map[string]struct {
	only, instead string
	boolean       bool
}{
	"lock-file":                             {instead: "remove it; the root directory has its own lock"},
	"exit-on-lock-contention":               {only: "false", boolean: true, instead: "remove it; the root directory has its own lock"},
	"minimum-container-ttl-duration":        {only: "0s", instead: "use evictionHard or evictionSoft"},
	"maximum-dead-containers-per-container": {only: "1", instead: "use evictionHard or evictionSoft"},
	"maximum-dead-containers":               {only: "-1", instead: "use evictionHard or evictionSoft"},
	"experimental-mounter-path":             {instead: "remove it; no external mounter is used"},
	"experimental-allocatable-ignore-eviction": {
		only: "false", boolean: true, instead: "remove it; evictionHard is always subtracted from allocatable",
	},
	"runtime-cgroups":       {instead: "remove it; the runtime's usage is not reported separately"},
	"housekeeping-interval": {only: "10s"},
}

// AddTo registers the flags in fs.
func (f *Flags) AddTo(fs *pflag.FlagSet) {
	fs.StringVar(&f.ConfigFile, "config", f.ConfigFile, "file with a KubeletConfiguration")
	fs.StringVar(&f.ConfigDir, "config-dir", f.ConfigDir, "directory of *.conf drop-in files that override --config")
	fs.StringVar(&f.Kubeconfig, "kubeconfig", f.Kubeconfig, "kubeconfig file for connecting to the API server")
	fs.StringVar(&f.BootstrapKubeconfig, "bootstrap-kubeconfig", f.BootstrapKubeconfig, "kubeconfig file for requesting a client certificate if the --kubeconfig file does not exist")
	fs.StringVar(&f.CertDir, "cert-dir", f.CertDir, "directory of the node's certificates (default pki under --root-dir)")
	fs.StringVar(&f.RootDir, "root-dir", "/var/lib/kubelet", "directory of pod volumes and node state")
	fs.StringVar(&f.HostnameOverride, "hostname-override", f.HostnameOverride, "name of the Node (default the host name)")
	fs.StringVar(&f.NodeIP, "node-ip", f.NodeIP, "IP address of the Node, or a comma-separated dual-stack pair (default by the default route)")
	fs.StringVar(&f.CloudProvider, "cloud-provider", f.CloudProvider, "set to external if a cloud controller initializes the Node")
	fs.StringToStringVar(&f.NodeLabels, "node-labels", f.NodeLabels, "labels to register the Node with")
	fs.StringVar(&f.CredentialProviderConfig, "image-credential-provider-config", f.CredentialProviderConfig, "file or directory that configures the image credential providers")
	fs.StringVar(&f.CredentialProviderBinDir, "image-credential-provider-bin-dir", f.CredentialProviderBinDir, "directory of the image credential provider binaries")
	for _, r := range rules {
		if r.flag != "" {
			f.addField(fs, r)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(unusedFlags)) {
		added := fs.VarPF(&unusedValue{flags: f, name: name}, name, "", "has no effect")
		added.Hidden = true
		if unusedFlags[name].boolean {
			added.NoOptDefVal = "true"
		}
	}
}

// Sources returns the configuration's sources. Call it after the flags are parsed.
func (f *Flags) Sources() Sources {
	return Sources{File: f.ConfigFile, Dir: f.ConfigDir, Flags: f}
}

// addField registers the flag of a configuration field.
func (f *Flags) addField(fs *pflag.FlagSet, r rule) {
	value := &fieldValue{flags: f, rule: r, typ: typeOf(r.field)}
	shorthand := ""
	if r.flag == "v" {
		shorthand = "v"
	}
	added := fs.VarPF(value, r.flag, shorthand, "field "+r.field+" of the configuration")
	added.Hidden = r.instead != ""
	if value.typ.Kind() == reflect.Bool {
		added.NoOptDefVal = "true"
	}
}

// setting returns the name of the flag that set a field or one of its parents, or "".
func (f *Flags) setting(field string) string {
	if f == nil {
		return ""
	}
	for name, given := range f.fields {
		if field == name || strings.HasPrefix(field, name+".") || strings.HasPrefix(field, name+"[") {
			return given.name
		}
	}
	return ""
}

// apply writes the flags' values into document. As upstream, a list or map replaces the file's,
// except that feature gates are merged.
func (f *Flags) apply(document map[string]any) {
	if f == nil {
		return
	}
	for name, given := range f.fields {
		value := given.value
		if name == "featureGates" {
			if before, ok := document[name].(map[string]any); ok {
				value = merged(before, value.(map[string]any))
			}
		}
		store(document, name, value)
	}
}

// Warnings returns one line for each flag that was set and has no effect.
func (f *Flags) Warnings() []string {
	if f == nil {
		return nil
	}
	var warnings []string
	for _, o := range f.others {
		if unusedFlags[o.name].instead == "" {
			warnings = append(warnings, fmt.Sprintf("--%s has no effect: it belongs to an upstream library that Holdfast does not use", o.name))
		}
	}
	return warnings
}

// A fieldValue is the pflag.Value of a configuration field.
type fieldValue struct {
	flags *Flags
	rule  rule
	typ   reflect.Type
	text  string // as given, for String
	given bool
}

func (v *fieldValue) String() string { return v.text }

// Type implements pflag.Value.
func (v *fieldValue) Type() string { return typeName(v.typ) }

// Set implements pflag.Value. Lists and maps accumulate when the flag is repeated.
func (v *fieldValue) Set(text string) error {
	value, err := parse(v.typ, v.rule, text)
	if err != nil {
		return err
	}
	if v.given {
		value = joined(v.flags.fields[v.rule.field].value, value)
	}
	if v.flags.fields == nil {
		v.flags.fields = map[string]fieldFlag{}
	}
	v.flags.fields[v.rule.field] = fieldFlag{name: v.rule.flag, value: value}
	v.text, v.given = text, true
	if v.rule.field == "staticPodURLHeader" { // may hold a password
		v.text = "<masked>"
	}
	return nil
}

// joined combines two values of a repeated flag. Lists and maps are merged; otherwise the later
// value wins.
func joined(before, after any) any {
	switch after := after.(type) {
	case []any:
		return append(slices.Clone(before.([]any)), after...)
	case map[string]any:
		return merged(before.(map[string]any), after)
	default:
		return after
	}
}

// An unusedValue is the pflag.Value of a flag in unusedFlags.
type unusedValue struct {
	flags      *Flags
	name, text string
}

func (v *unusedValue) String() string { return v.text }

// Type implements pflag.Value.
func (v *unusedValue) Type() string {
	if unusedFlags[v.name].boolean {
		return "bool"
	}
	return "string"
}

// Set implements pflag.Value. It rejects a value that would have an effect upstream.
func (v *unusedValue) Set(text string) error {
	u := unusedFlags[v.name]
	if u.instead != "" && text != u.only {
		return fmt.Errorf("not supported: %s", u.instead)
	}
	v.flags.others = append(v.flags.others, otherFlag{v.name, text})
	v.text = text
	return nil
}

// typeOf returns a field's type, without pointers. It panics if there is no such field, which is a
// bug in rules.
func typeOf(field string) reflect.Type {
	t := reflect.TypeFor[v1beta1.KubeletConfiguration]()
	for step := range strings.SplitSeq(field, ".") {
		var ok bool
		if t, ok = fieldType(t, step); !ok {
			panic("kubeletconfig: no field " + field)
		}
	}
	return t
}

// fieldType returns the type, without pointers, of the struct field with the given JSON name, and
// whether it exists.
func fieldType(t reflect.Type, name string) (reflect.Type, bool) {
	for f := range t.Fields() {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		typ := f.Type
		for typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		if tag == name {
			return typ, true
		}
		if tag == "" && f.Anonymous {
			if within, ok := fieldType(typ, name); ok {
				return within, true
			}
		}
	}
	return nil, false
}
