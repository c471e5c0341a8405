package kubeletconfig

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/kubelet/config/v1beta1"
)

// Flags contains the upstream kubelet's command-line flags, both those that set a configuration field
// and those that have none. The zero value is ready for AddTo. It is not safe for concurrent use.
type Flags struct {
	ConfigFile string // --config; optional
	ConfigDir  string // --config-dir; optional

	Kubeconfig          string // address of and credentials for the API server
	BootstrapKubeconfig string // credentials for requesting a client certificate; optional
	CertDir             string // certificate directory; default: pki in RootDir
	RootDir             string // contains pod volumes and the kubelet's state

	HostnameOverride string // the Node's name; default: the host name
	NodeIP           string // one address or a dual-stack pair; default: by the default route
	CloudProvider    string // empty or "external"
	NodeLabels       map[string]string

	CredentialProviderConfig string // configuration of the image credential providers
	CredentialProviderBinDir string // directory of the credential provider binaries

	RuntimeCgroups string // the runtime's cgroup, for the Summary; optional

	// Origin, as FILE:LINE, is recorded with the flags that are parsed next. It is empty for the
	// command line.
	Origin string

	fields   map[string]fieldFlag // the flags that were set, by field
	warnings []string
	errs     []error // malformed values, which Load reports together with all other problems
}

// A fieldFlag is a flag that was set for a configuration field.
type fieldFlag struct {
	place string // as --FLAG, after its origin
	value any    // as encoding/json would decode it
}

// An unusedFlag has no field and no effect.
type unusedFlag struct {
	reason    string
	byDefault string // the value that draws no warning
	boolean   bool
}

// Reasons shared by several flags.
const (
	ownLock            = "the root directory has its own lock"
	lastExitedRetained = "the last exited instance of each container is retained"
	removedFlag        = "Kubernetes has removed it"
)

// unusedFlags lists the flags that are accepted with a warning. It includes removed flags that
// distributions and older kubeadm environment files still pass.
var unusedFlags = map[string]unusedFlag{
	"lock-file":                                {reason: ownLock},
	"exit-on-lock-contention":                  {reason: ownLock, byDefault: "false", boolean: true},
	"minimum-container-ttl-duration":           {reason: lastExitedRetained, byDefault: "0s"},
	"maximum-dead-containers-per-container":    {reason: lastExitedRetained, byDefault: "1"},
	"maximum-dead-containers":                  {reason: lastExitedRetained, byDefault: "-1"},
	"experimental-mounter-path":                {reason: "no external mounter is used"},
	"experimental-allocatable-ignore-eviction": {reason: "evictionHard is always subtracted from allocatable", byDefault: "false", boolean: true},
	"housekeeping-interval":                    {reason: "it belongs to cAdvisor, which Holdfast does not use", byDefault: "10s"},

	"alsologtostderr":             {reason: removedFlag, boolean: true},
	"cloud-config":                {reason: removedFlag},
	"container-runtime":           {reason: removedFlag},
	"containerd":                  {reason: removedFlag},
	"keep-terminated-pod-volumes": {reason: removedFlag, boolean: true},
	"log-dir":                     {reason: removedFlag},
	"log-file":                    {reason: removedFlag},
	"log-file-max-size":           {reason: removedFlag},
	"logtostderr":                 {reason: removedFlag, boolean: true},
	"pod-infra-container-image":   {reason: removedFlag},
	"stderrthreshold":             {reason: removedFlag},
}

// NormalizeName lets underscores stand for dashes in flag names, as upstream does. It is a
// normalization function for pflag.
func NormalizeName(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	return pflag.NormalizedName(strings.ReplaceAll(name, "_", "-"))
}

// AddTo registers the flags in fs.
func (f *Flags) AddTo(fs *pflag.FlagSet) {
	fs.StringVar(&f.ConfigFile, "config", f.ConfigFile, "file with a KubeletConfiguration")
	fs.StringVar(&f.ConfigDir, "config-dir", f.ConfigDir, "directory of *.conf drop-in files that override --config")
	fs.StringVar(&f.Kubeconfig, "kubeconfig", f.Kubeconfig, "kubeconfig file for connecting to the API server; without it, only static pods run")
	fs.StringVar(&f.BootstrapKubeconfig, "bootstrap-kubeconfig", f.BootstrapKubeconfig, "kubeconfig file for requesting a client certificate if the --kubeconfig file does not exist")
	fs.StringVar(&f.CertDir, "cert-dir", f.CertDir, "directory of the node's certificates (default pki under --root-dir)")
	fs.StringVar(&f.RootDir, "root-dir", "/var/lib/kubelet", "directory of pod volumes and node state")
	fs.StringVar(&f.HostnameOverride, "hostname-override", f.HostnameOverride, "name of the Node (default the host name)")
	fs.StringVar(&f.NodeIP, "node-ip", f.NodeIP, "IP address of the Node, or a comma-separated dual-stack pair (default by the default route)")
	fs.StringVar(&f.CloudProvider, "cloud-provider", f.CloudProvider, "set to external if a cloud controller initializes the Node")
	fs.Var((*labelsValue)(&f.NodeLabels), "node-labels", "labels to register the Node with")
	fs.StringVar(&f.RuntimeCgroups, "runtime-cgroups", f.RuntimeCgroups, "cgroup whose usage is reported as the container runtime's")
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
	added := fs.VarPF(value, r.flag, shorthand, r.usage+" (overrides "+r.field+")")
	added.Hidden = !r.supported()
	if value.typ.Kind() == reflect.Bool {
		added.NoOptDefVal = "true"
	}
}

// place returns the flag that set a field or one of its parents, or "".
func (f *Flags) place(field string) string {
	if f == nil {
		return ""
	}
	// --feature-gates adds to the files' gates, so it is the place of only the gates that it names.
	if gate, ok := strings.CutPrefix(field, "featureGates."); ok {
		if gates, _ := f.fields["featureGates"].value.(map[string]any); gates[gate] == nil {
			return ""
		}
	}
	for name, given := range f.fields {
		if field == name || strings.HasPrefix(field, name+".") || strings.HasPrefix(field, name+"[") {
			return given.place
		}
	}
	return ""
}

// apply writes the flags' values into document, and returns the errors of the malformed ones. As
// upstream, a list or map replaces the file's, except that feature gates are merged.
func (f *Flags) apply(document map[string]any) error {
	if f == nil {
		return nil
	}
	for name, given := range f.fields {
		switch value := given.value; {
		case name == "featureGates":
			before, _ := document[name].(map[string]any)
			document[name] = merged(before, value.(map[string]any))
		case name == "seccompDefault" && value == false:
			// Upstream's flag can only enable the field.
		case name == "address" && value == "", name == "healthzBindAddress" && value == "":
			// An empty address leaves the field unchanged.
		default:
			store(document, name, value)
		}
	}
	return errors.Join(f.errs...)
}

// Warnings returns one line for each flag that was set and has no effect.
func (f *Flags) Warnings() []string {
	if f == nil {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(f.warnings)))
}

// A fieldValue is the pflag.Value of a configuration field.
type fieldValue struct {
	flags *Flags
	rule  rule
	typ   reflect.Type
	text  string // as given, for String
}

func (v *fieldValue) String() string { return v.text }

// Type implements pflag.Value.
func (v *fieldValue) Type() string { return typeName(v.typ) }

// Set implements pflag.Value. It defers the error of a malformed value to Load, because pflag stops
// at the first. As upstream, a repeated flag adds to a list or map, except to the taints.
func (v *fieldValue) Set(text string) error {
	f := v.flags
	field := v.rule.field
	place := prefix(f.Origin) + "--" + v.rule.flag
	value, err := parse(v.typ, v.rule, text)
	if err != nil {
		f.errs = append(f.errs, fmt.Errorf("%s: %w", place, err))
		return nil
	}
	if before, repeated := f.fields[field]; repeated && field != "registerWithTaints" {
		value = joined(before.value, value)
	}
	if f.fields == nil {
		f.fields = map[string]fieldFlag{}
	}
	f.fields[field] = fieldFlag{place, value}
	v.text = text
	if field == "staticPodURLHeader" { // may contain a password
		v.text = "<masked>"
	}
	return nil
}

// joined combines two values of a repeated flag. Lists are concatenated, also within maps;
// otherwise the later value wins.
func joined(before, after any) any {
	switch after := after.(type) {
	case []any:
		list, _ := before.([]any)
		return append(slices.Clip(list), after...)
	case map[string]any:
		all := maps.Clone(before.(map[string]any))
		for name, value := range after {
			all[name] = joined(all[name], value)
		}
		return all
	default:
		return after
	}
}

// labelsValue is the pflag.Value of --node-labels.
type labelsValue map[string]string

func (v *labelsValue) String() string { return labels.Set(*v).String() }

// Type implements pflag.Value.
func (*labelsValue) Type() string { return "mapping" }

// Set implements pflag.Value. A label without "=" has an empty value.
func (v *labelsValue) Set(text string) error {
	if *v == nil {
		*v = labelsValue{}
	}
	for _, item := range split(text, ",") {
		name, value, _ := strings.Cut(item, "=")
		(*v)[strings.TrimSpace(name)] = strings.TrimSpace(value)
	}
	return nil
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

// Set implements pflag.Value.
func (v *unusedValue) Set(text string) error {
	if u := unusedFlags[v.name]; text != u.byDefault {
		v.flags.warnings = append(v.flags.warnings, fmt.Sprintf("%s--%s %s%s", prefix(v.flags.Origin), v.name, noEffect, u.reason))
	}
	v.text = text
	return nil
}

// typeOf returns a field's type, without pointers. It panics if there is no such field, which is a
// bug in rules.
func typeOf(field string) reflect.Type {
	t := reflect.TypeFor[v1beta1.KubeletConfiguration]()
	for step := range strings.SplitSeq(field, ".") {
		below, ok := fieldType(t, step)
		if !ok {
			panic("kubeletconfig: no field " + field)
		}
		t = below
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
