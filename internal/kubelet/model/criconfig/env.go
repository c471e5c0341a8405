package criconfig

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	resourceval "k8s.io/kubernetes/pkg/api/v1/resource"
	"k8s.io/kubernetes/pkg/fieldpath"
)

// A Var is an environment variable.
type Var struct {
	Name  string
	Value string
}

// EnvSources provides the values that an environment refers to.
type EnvSources struct {
	PodIPs   []string // primary first; empty before the sandbox runs
	Services []*v1.Service
	// ConfigMap and Secret return an object in the pod's namespace. An optional reference ignores
	// errors that satisfy apierrors.IsNotFound.
	ConfigMap func(name string) (*v1.ConfigMap, error)
	Secret    func(name string) (*v1.Secret, error)
	// File reads at most MaxEnvFile bytes of a file in a volume. An optional reference ignores
	// errors that wrap fs.ErrNotExist.
	File func(volume, path string) ([]byte, error)
}

// Env returns a container's environment: envFrom in order, then env in order, then the service
// variables. A later variable replaces an earlier one of the same name, except that a service
// variable never does. Unlike upstream's, the order is deterministic. Env fails as soon as the
// environment is too large for any process.
func (n *Node) Env(pod *v1.Pod, c *v1.Container, src EnvSources) ([]Var, error) {
	e := env{value: map[string]string{}, left: maxExecBytes}
	for i := range c.EnvFrom {
		if err := e.addFrom(&c.EnvFrom[i], src); err != nil {
			return nil, err
		}
		if e.tooLarge() {
			return nil, envTooLarge(fmt.Sprintf("envFrom[%d]", i))
		}
	}

	services := n.serviceEnv(pod, src.Services)
	lookup := func(name string) (string, bool) {
		if v, ok := e.value[name]; ok {
			return v, true
		}
		v, ok := services[name]
		return v, ok
	}

	for i := range c.Env {
		v := &c.Env[i]
		if v.Value != "" || v.ValueFrom == nil {
			value, fits := expand(v.Value, lookup, e.left)
			if !fits {
				return nil, envTooLarge(fmt.Sprintf("env[%d]", i))
			}
			e.set(v.Name, value)
		} else {
			value, ok, err := n.valueFrom(pod, c, v.ValueFrom, src)
			if err != nil {
				return nil, err
			}
			if ok {
				e.set(v.Name, value)
			}
		}
		if e.tooLarge() {
			return nil, envTooLarge(fmt.Sprintf("env[%d]", i))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(services)) {
		if _, ok := e.value[name]; !ok {
			e.set(name, services[name])
		}
	}
	if e.tooLarge() {
		return nil, envTooLarge("enableServiceLinks")
	}
	return e.list(), nil
}

func envTooLarge(field string) error {
	return fmt.Errorf("%s: the environment exceeds the limit of %d MiB", field, maxExecBytes>>20)
}

// env is an environment under construction.
type env struct {
	order []string
	value map[string]string
	left  int // bytes; a replaced variable still counts, so that the limit also bounds the work
}

func (e *env) tooLarge() bool { return e.left < 0 }

// set sets a variable, unless the environment becomes too large.
func (e *env) set(name, value string) {
	e.left -= len(name) + len("=") + len(value) + execOverhead
	if e.tooLarge() {
		return
	}
	if _, ok := e.value[name]; !ok {
		e.order = append(e.order, name)
	}
	e.value[name] = value
}

func (e *env) list() []Var {
	out := make([]Var, 0, len(e.order))
	for _, name := range e.order {
		out = append(out, Var{name, e.value[name]})
	}
	return out
}

func (e *env) addFrom(from *v1.EnvFromSource, src EnvSources) error {
	switch {
	case from.ConfigMapRef != nil:
		cm, err := src.ConfigMap(from.ConfigMapRef.Name)
		if err != nil {
			return ignoreIfOptional(err, from.ConfigMapRef.Optional)
		}
		for _, k := range slices.Sorted(maps.Keys(cm.Data)) {
			if e.tooLarge() {
				break
			}
			e.set(from.Prefix+k, cm.Data[k])
		}
	case from.SecretRef != nil:
		secret, err := src.Secret(from.SecretRef.Name)
		if err != nil {
			return ignoreIfOptional(err, from.SecretRef.Optional)
		}
		for _, k := range slices.Sorted(maps.Keys(secret.Data)) {
			if e.tooLarge() {
				break
			}
			e.set(from.Prefix+k, string(secret.Data[k]))
		}
	}
	return nil
}

// ignoreIfOptional returns nil if err reports that an optional object is missing.
func ignoreIfOptional(err error, optional *bool) error {
	if isTrue(optional) && apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// valueFrom returns a variable's value; ok is false if an optional source has none.
func (n *Node) valueFrom(pod *v1.Pod, c *v1.Container, from *v1.EnvVarSource, src EnvSources) (value string, ok bool, err error) {
	switch {
	case from.FieldRef != nil:
		value, err = n.field(pod, from.FieldRef, src.PodIPs)
		return value, err == nil, err
	case from.ResourceFieldRef != nil:
		value, err = n.resourceField(pod, c, from.ResourceFieldRef)
		return value, err == nil, err
	case from.ConfigMapKeyRef != nil:
		ref := from.ConfigMapKeyRef
		cm, err := src.ConfigMap(ref.Name)
		if err != nil {
			return "", false, ignoreIfOptional(err, ref.Optional)
		}
		value, ok = cm.Data[ref.Key]
		if !ok && !isTrue(ref.Optional) {
			return "", false, fmt.Errorf("couldn't find key %v in ConfigMap %v/%v", ref.Key, pod.Namespace, ref.Name)
		}
		return value, ok, nil
	case from.FileKeyRef != nil:
		return fileKey(from.FileKeyRef, src.File)
	case from.SecretKeyRef != nil:
		ref := from.SecretKeyRef
		secret, err := src.Secret(ref.Name)
		if err != nil {
			return "", false, ignoreIfOptional(err, ref.Optional)
		}
		bytes, ok := secret.Data[ref.Key]
		if !ok && !isTrue(ref.Optional) {
			return "", false, fmt.Errorf("couldn't find key %v in Secret %v/%v", ref.Key, pod.Namespace, ref.Name)
		}
		return string(bytes), ok, nil
	default:
		return "", false, fmt.Errorf("unsupported valueFrom source")
	}
}

func (n *Node) field(pod *v1.Pod, ref *v1.ObjectFieldSelector, podIPs []string) (string, error) {
	if len(n.IPs) == 0 && n.needsAddress(pod, ref.FieldPath) {
		return "", fmt.Errorf("field %s: the node has no address", ref.FieldPath)
	}

	switch ref.FieldPath {
	case "spec.nodeName", "spec.host": // the API still accepts the old name
		return pod.Spec.NodeName, nil
	case "spec.serviceAccountName":
		return pod.Spec.ServiceAccountName, nil
	case "status.hostIP":
		return n.IPs[0], nil
	case "status.hostIPs":
		return strings.Join(n.IPs, ","), nil
	case "status.podIP":
		if len(podIPs) == 0 {
			return "", nil
		}
		return podIPs[0], nil
	case "status.podIPs":
		return strings.Join(podIPs, ","), nil
	default:
		return fieldpath.ExtractFieldPathAsString(pod, ref.FieldPath)
	}
}

// needsAddress reports whether a container that refers to a field must wait for the node's address. A
// variable that starts empty would stay empty.
func (n *Node) needsAddress(pod *v1.Pod, field string) bool {
	switch field {
	case "status.hostIP", "status.hostIPs":
		return true
	case "status.podIP", "status.podIPs":
		return pod.Spec.HostNetwork && !n.ExternalCloud
	default:
		return false
	}
}

// resourceField returns a request or limit of c, or of the container that ref names. A container without a limit
// has the node's allocatable amount.
func (n *Node) resourceField(pod *v1.Pod, c *v1.Container, ref *v1.ResourceFieldSelector) (string, error) {
	if ref.ContainerName != "" {
		c = Container(pod, ref.ContainerName)
	}
	if c == nil {
		return "", fmt.Errorf("container %s not found", ref.ContainerName)
	}
	effective := &v1.Container{Resources: *c.Resources.DeepCopy()}
	resourceval.MergeContainerResourceLimits(effective, v1.ResourceList{
		v1.ResourceCPU:    limitOf(pod, c, v1.ResourceCPU),
		v1.ResourceMemory: limitOf(pod, c, v1.ResourceMemory),
	})
	resourceval.MergeContainerResourceLimits(effective, n.Allocatable)
	return resourceval.ExtractContainerResourceValue(ref, effective)
}
