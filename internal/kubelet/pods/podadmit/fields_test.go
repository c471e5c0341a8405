package podadmit

import (
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// TestEveryFieldHasARule checks that no API field is silently ignored. A field added by a new API
// version fails here until it gets a rule. Below a rule that covers a whole struct, it fails until it
// is listed in testdata/nested-fields.txt.
func TestEveryFieldHasARule(t *testing.T) {
	seen := map[string]bool{}
	nested := map[string]bool{}
	visit(t, reflect.TypeFor[v1.PodSpec](), "", seen, nested)
	listed, err := os.ReadFile("testdata/nested-fields.txt")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Fields(string(listed)), slices.Sorted(maps.Keys(nested))); diff != "" {
		t.Errorf("implement each new field (+) or give it a rule, and then update testdata/nested-fields.txt:\n%s", diff)
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if !seen[key] {
			t.Errorf("%s has a rule but is not a field", key)
		}
	}
}

func visit(t *testing.T, s reflect.Type, key string, seen, nested map[string]bool) {
	t.Helper()
	for field := range s.Fields() {
		name := jsonName(field)
		if name == "" {
			visit(t, field.Type, keyOf(field.Type, key), seen, nested)
			continue
		}
		at := join(key, name)
		first := !seen[at]
		seen[at] = true
		r, ok := fields[at]
		if !ok {
			t.Errorf("%s (%v) has no rule", at, field.Type)
			continue
		}
		switch inner := elementOf(field.Type); {
		case !first || !isStruct(inner) || r.unsupported:
		case r.whole:
			listNested(inner, nested)
		default:
			visit(t, inner, keyOf(inner, at), seen, nested)
		}
	}
}

// listNested adds the fields of a core API type and of those below it, as TYPE.FIELD.
func listNested(s reflect.Type, nested map[string]bool) {
	if s.Kind() != reflect.Struct || s.PkgPath() != reflect.TypeFor[v1.Pod]().PkgPath() {
		return
	}
	for field := range s.Fields() {
		if name := jsonName(field); name != "" {
			nested[s.Name()+"."+name] = true
		}
		listNested(elementOf(field.Type), nested)
	}
}

func elementOf(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	return t
}

func TestUnsupportedField(t *testing.T) {
	tests := map[string]struct {
		change func(*v1.PodSpec)
		want   string // message prefix; empty if admitted
	}{
		"plain": {change: func(*v1.PodSpec) {}},
		"probe": {
			change: func(s *v1.PodSpec) { s.Containers[1].LivenessProbe = &v1.Probe{PeriodSeconds: 3} },
		},
		"raw device": {
			change: func(s *v1.PodSpec) {
				s.InitContainers = []v1.Container{{VolumeDevices: []v1.VolumeDevice{{Name: "x"}}}}
			},
		},
		"claim of an init container": {
			change: func(s *v1.PodSpec) {
				s.InitContainers = []v1.Container{{Resources: v1.ResourceRequirements{Claims: []v1.ResourceClaim{{Name: "x"}}}}}
			},
		},
		"of an ephemeral container": {
			change: func(s *v1.PodSpec) {
				s.EphemeralContainers = []v1.EphemeralContainer{{EphemeralContainerCommon: v1.EphemeralContainerCommon{
					VolumeMounts: []v1.VolumeMount{{Name: "v"}, {Name: "w", BindMountOptions: []string{"noexec"}}},
				}}}
			},
			want: "spec.ephemeralContainers[0].volumeMounts[1].bindMountOptions: ",
		},
		"hook over HTTP/2": {
			change: func(s *v1.PodSpec) {
				s.Containers[0].Lifecycle = &v1.Lifecycle{PreStop: &v1.LifecycleHandler{HTTPGet: &v1.HTTPGetAction{Protocol: new(v1.HTTPProtocolHTTP2)}}}
			},
		},
		"unknown seccomp type of the pod": {
			change: func(s *v1.PodSpec) {
				s.SecurityContext = &v1.PodSecurityContext{SeccompProfile: &v1.SeccompProfile{Type: "OCI"}}
			},
			want: `spec.securityContext.seccompProfile: this version does not know the type "OCI"`,
		},
		"unknown seccomp type of an init container": {
			change: func(s *v1.PodSpec) {
				s.InitContainers = []v1.Container{{SecurityContext: &v1.SecurityContext{SeccompProfile: &v1.SeccompProfile{Type: "OCI"}}}}
			},
			want: "spec.initContainers[0].securityContext.seccompProfile: ",
		},
		"unknown AppArmor type": {
			change: func(s *v1.PodSpec) {
				s.Containers[1].SecurityContext = &v1.SecurityContext{AppArmorProfile: &v1.AppArmorProfile{Type: "OCI"}}
			},
			want: "spec.containers[1].securityContext.appArmorProfile: ",
		},
		"known limits": {
			change: func(s *v1.PodSpec) {
				s.Resources = &v1.ResourceRequirements{Limits: v1.ResourceList{"cpu": {}, "memory": {}, "hugepages-2Mi": {}}}
				s.Containers[0].Resources.Limits = v1.ResourceList{"cpu": {}, "ephemeral-storage": {}, "example.com/gpu": {}}
			},
		},
		"unknown limit of the pod": {
			change: func(s *v1.PodSpec) { s.Resources = &v1.ResourceRequirements{Limits: v1.ResourceList{"pids": {}}} },
			want:   `spec.resources.limits: this version cannot limit "pids"`,
		},
		"unknown limit of a container": {
			change: func(s *v1.PodSpec) { s.Containers[1].Resources.Limits = v1.ResourceList{"memory": {}, "swap": {}} },
			want:   `spec.containers[1].resources.limits: this version cannot limit "swap"`,
		},
		"user namespace": {change: func(s *v1.PodSpec) { s.HostUsers = new(false) }},
		"host's users":   {change: func(s *v1.PodSpec) { s.HostUsers = new(true) }},
		"runtime class":  {change: func(s *v1.PodSpec) { s.RuntimeClassName = new("gvisor") }},
		"devices":        {change: func(s *v1.PodSpec) { s.ResourceClaims = []v1.PodResourceClaim{{Name: "gpu"}} }},
		"labels by a mount option": {
			change: func(s *v1.PodSpec) {
				s.SecurityContext = &v1.PodSecurityContext{SELinuxChangePolicy: new(v1.SELinuxChangePolicyMountOption)}
			},
		},
		"restart of all containers": {
			change: func(s *v1.PodSpec) {
				s.Containers[0].RestartPolicyRules = []v1.ContainerRestartRule{{Action: v1.ContainerRestartRuleActionRestartAllContainers}}
			},
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			spec := v1.PodSpec{Containers: []v1.Container{{Name: "a", Image: "i"}, {Name: "b", Image: "i"}}, RestartPolicy: v1.RestartPolicyAlways}
			test.change(&spec)
			got := ""
			if err := unsupportedField(&spec); err != nil {
				got = err.Error()
			}
			if !strings.HasPrefix(got, test.want) || (test.want == "") != (got == "") {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestEphemeral(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{EphemeralContainers: []v1.EphemeralContainer{
		{EphemeralContainerCommon: v1.EphemeralContainerCommon{Name: "fine", Image: "i", Stdin: true, TTY: true}, TargetContainerName: "a"},
		{EphemeralContainerCommon: v1.EphemeralContainerCommon{Name: "mount", VolumeMounts: []v1.VolumeMount{{BindMountOptions: []string{"noexec"}}}}},
	}}}
	for name, want := range map[string]string{"fine": "", "another": "", "mount": "spec.ephemeralContainers[1].volumeMounts[0].bindMountOptions: "} {
		got := ""
		if err := CheckEphemeral(pod, name); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) || (want == "") != (got == "") {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
