package pitfalls

import (
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An input indexes the documents for the rules that relate several objects.
type input struct {
	services   map[types.NamespacedName]*corev1.Service
	configMaps map[types.NamespacedName]map[string]string
	workloads  sets.Set[types.NamespacedName]
	// backends are the Services that an Ingress leads to.
	backends   sets.Set[types.NamespacedName]
	containers []container
}

// A container is a container of a Pod or pod template, with its place in the document.
type container struct {
	corev1.Container
	doc   manifest.Document
	pod   *corev1.Pod
	field string

	// env has the variables, with "" for an unknown value. partialEnv is set if there may be more.
	env        map[string]string
	partialEnv bool
	// hosts are the sorted host names in env.
	hosts []string
}

func (c container) inNamespace(name string) types.NamespacedName {
	return types.NamespacedName{Namespace: c.doc.Key.Namespace, Name: name}
}

func newInput(docs []manifest.Document) input {
	in := input{
		services:   map[types.NamespacedName]*corev1.Service{},
		configMaps: map[types.NamespacedName]map[string]string{},
		workloads:  sets.New[types.NamespacedName](),
		backends:   sets.New[types.NamespacedName](),
	}
	for _, d := range docs {
		name := types.NamespacedName{Namespace: d.Key.Namespace, Name: d.Key.Name}
		switch obj := d.Object.(type) {
		case *corev1.Service:
			in.services[name] = obj
		case *corev1.ConfigMap:
			in.configMaps[name] = obj.Data
		case *networkingv1.Ingress:
			in.addBackends(obj)
		}

		if pod, prefix := d.Pod(); pod != nil {
			in.workloads.Insert(name)
			for i, c := range pod.Spec.Containers {
				in.containers = append(in.containers, container{Container: c, doc: d, pod: pod, field: fmt.Sprintf("%sspec.containers[%d]", prefix, i)})
			}
		}
	}

	for i := range in.containers {
		in.resolveEnv(&in.containers[i])
	}
	return in
}

func (in input) addBackends(ingress *networkingv1.Ingress) {
	add := func(backend *networkingv1.IngressBackend) {
		if backend != nil && backend.Service != nil {
			in.backends.Insert(types.NamespacedName{Namespace: ingress.Namespace, Name: backend.Service.Name})
		}
	}
	add(ingress.Spec.DefaultBackend)
	for _, rule := range ingress.Spec.Rules {
		if rule.HTTP != nil {
			for _, path := range rule.HTTP.Paths {
				add(&path.Backend)
			}
		}
	}
}

// resolveEnv fills in a container's variables and hosts. It reads ConfigMaps, into which kompose converts
// an env_file, but no Secrets.
func (in input) resolveEnv(c *container) {
	c.env = map[string]string{}
	for _, from := range c.EnvFrom {
		var data map[string]string
		if from.ConfigMapRef != nil {
			data = in.configMaps[c.inNamespace(from.ConfigMapRef.Name)]
		}
		c.partialEnv = c.partialEnv || data == nil
		for key, value := range data {
			c.env[from.Prefix+key] = value
		}
	}
	for _, v := range c.Env {
		c.env[v.Name] = v.Value
		if from := v.ValueFrom; from != nil && from.ConfigMapKeyRef != nil {
			c.env[v.Name] = in.configMaps[c.inNamespace(from.ConfigMapKeyRef.Name)][from.ConfigMapKeyRef.Key]
		}
	}

	hosts := sets.New[string]()
	for name, value := range c.env {
		hosts.Insert(hostIn(name, value))
	}
	for _, alias := range c.pod.Spec.HostAliases {
		hosts.Delete(alias.Hostnames...)
	}
	c.hosts = sets.List(hosts.Delete(""))
}

// hostIn returns the host name in a variable, or "". Outside a URL the variable's name decides, because
// "postgres" may also be a user, and "postgres:17" an image.
func hostIn(name, value string) string {
	if u, err := url.Parse(strings.TrimPrefix(value, "jdbc:")); err == nil && u.Host != "" {
		return u.Hostname()
	}
	for _, suffix := range []string{"HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS"} {
		if !strings.HasSuffix(strings.ToUpper(name), suffix) {
			continue
		}
		if host, _, err := net.SplitHostPort(value); err == nil {
			return host
		}
		return value
	}
	return ""
}

// hasClient reports whether another workload names a Service, or its pods are reached in another way.
func (in input) hasClient(service *corev1.Service) bool {
	if len(service.Spec.ExternalIPs) > 0 || in.backends.Has(types.NamespacedName{Namespace: service.Namespace, Name: service.Name}) {
		return true
	}
	selector := labels.SelectorFromSet(service.Spec.Selector)
	return slices.ContainsFunc(in.containers, func(c container) bool {
		switch {
		case c.doc.Key.Namespace != service.Namespace:
			return false
		case selector.Matches(labels.Set(c.pod.Labels)):
			return c.pod.Spec.HostNetwork || slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 })
		default:
			return slices.Contains(c.hosts, service.Name)
		}
	})
}

// statesType reports whether a Service's type is written in its document, rather than defaulted.
func statesType(d manifest.Document) bool {
	var written corev1.Service
	return json.Unmarshal(d.Written, &written) == nil && written.Spec.Type != ""
}
