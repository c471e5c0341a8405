package grouping

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A relation says which end of a reference serves the other.
type relation int

const (
	unrelated relation = iota
	uses               // the target serves the referrer
	reads              // like uses, and a Job that reads the target serves its other users
	supports           // the referrer serves the target
)

// referenceField returns the meaning of a field that names an object, and the object's default kind. Pods,
// charts and most custom resources use the same field names, wherever they put the fields.
func referenceField(name string) (relation, string) {
	switch name {
	case "configMap", "configMapRef", "configMapKeyRef", "repoCAConfigMap":
		return reads, "ConfigMap"
	case "secret", "secretName", "secretRef", "secretKeyRef", "valuesSecrets":
		return reads, "Secret"
	case "claimName":
		return reads, "PersistentVolumeClaim"
	case "imagePullSecrets", "authSecret", "dockerRegistrySecret":
		return uses, "Secret"
	case "serviceAccountName":
		return uses, "ServiceAccount"
	case "volumeName":
		return uses, "PersistentVolume"
	case "roleRef":
		return uses, "Role"
	case "middlewares":
		return uses, "Middleware"
	case "service", "services", "backendRefs":
		return supports, "Service"
	case "claimRef":
		return supports, "PersistentVolumeClaim"
	case "subjects", "scaleTargetRef", "targetRef":
		return supports, ""
	default:
		return unrelated, ""
	}
}

type reference struct {
	relation              relation
	kind, namespace, name string
}

// namespaceOf returns the namespace of a key. That of a custom resource is empty if it is not written.
func namespaceOf(key manifest.Key) string { return cmp.Or(key.Namespace, manifest.DefaultNamespace) }

func (m *member) references() []reference {
	if slices.Contains([]string{"ConfigMap", "Secret", "CustomResourceDefinition"}, m.Key.Kind) {
		return nil // their keys are data
	}
	var content map[string]any
	_ = json.Unmarshal(m.Written, &content) // the parser has encoded it
	found := findReferences("", content, namespaceOf(m.Key))
	if m.isConfig() {
		return append(found, reference{supports, chartKind, namespaceOf(m.Key), m.Key.Name})
	}
	return found
}

// findReferences returns the references in and below a field.
func findReferences(field string, value any, namespace string) []reference {
	var found []reference
	relation, kind := referenceField(field)
	switch value := value.(type) {
	case string:
		if relation != unrelated {
			found = append(found, reference{relation, kind, namespace, value})
		}
	case []any:
		for _, item := range value {
			found = append(found, findReferences(field, item, namespace)...)
		}
	case map[string]any:
		if relation != unrelated {
			found = append(found, reference{relation, cmp.Or(text(value, "kind"), kind), cmp.Or(text(value, "namespace"), namespace), text(value, "name")})
		}
		for name, child := range value {
			// The keys of labels and of a chart's values are the user's own.
			if !slices.Contains([]string{"metadata", "selector", "matchLabels", "values"}, name) {
				found = append(found, findReferences(name, child, namespace)...)
			}
		}
	}
	return found
}

// text returns a nested string, or "".
func text(object map[string]any, fields ...string) string {
	s, _, _ := unstructured.NestedString(object, fields...)
	return s
}

// is reports whether m is the target of a reference.
func (m *member) is(r reference) bool {
	if m.Key.Name != r.name || m.Key.Kind != r.kind {
		return false
	}
	return namespaceOf(m.Key) == r.namespace || r.kind == "ClusterRole" || r.kind == "PersistentVolume"
}

// mayRender reports whether m is a chart that may have the target of a reference. By convention the names
// of a release's objects begin with the release's name.
func (m *member) mayRender(r reference) bool {
	chart, ok := m.Object.(*unstructured.Unstructured)
	if !ok || !m.isChart() || r.kind == chartKind {
		return false
	}
	namespace := cmp.Or(text(chart.Object, "spec", "targetNamespace"), namespaceOf(m.Key))
	return namespace == r.namespace && strings.HasPrefix(r.name+"-", m.Key.Name+"-")
}

// podSelector returns the selector of the pods that m serves, or nil.
func (m *member) podSelector() labels.Selector {
	var written *metav1.LabelSelector
	switch o := m.Object.(type) {
	case *corev1.Service:
		written = &metav1.LabelSelector{MatchLabels: o.Spec.Selector}
	case *policyv1.PodDisruptionBudget:
		written = o.Spec.Selector
	case *networkingv1.NetworkPolicy:
		written = &o.Spec.PodSelector
	default:
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(written)
	if err != nil || selector.Empty() {
		return nil
	}
	return selector
}

// link records which members each member serves.
func link(members []*member) {
	byName, pods := map[string][]*member{}, podIndex{}
	for _, m := range members {
		byName[m.Key.Name] = append(byName[m.Key.Name], m)
		pods.add(m)
	}
	charts := filter(members, (*member).isChart)

	for _, m := range members {
		for _, r := range m.references() {
			m.follow(r, byName[r.name], charts)
		}
		// A migration may share nothing with its application but the image.
		if m.Key.Kind == "Job" && len(m.serves) == 0 {
			m.serves = filter(members, func(o *member) bool {
				return o.isWorkload() && o.Key.Namespace == m.Key.Namespace && o.images().HasAny(m.images().UnsortedList()...)
			})
		}
		if selector := m.podSelector(); selector != nil {
			for _, pod := range pods.candidates(m.Key.Namespace, selector) {
				if selector.Matches(pod.labels) {
					m.serves = append(m.serves, pod.of)
				}
			}
		}
	}
}

// A podIndex has the pods of members by each of their labels, and by their namespace alone.
type podIndex map[podLabel][]memberPod

type podLabel struct{ namespace, key, value string }

type memberPod struct {
	of     *member
	labels labels.Set
}

func (index podIndex) add(m *member) {
	pod, _ := m.Pod()
	if pod == nil {
		return
	}
	all := []podLabel{{namespace: m.Key.Namespace}}
	for key, value := range pod.Labels {
		all = append(all, podLabel{m.Key.Namespace, key, value})
	}
	for _, label := range all {
		index[label] = append(index[label], memberPod{m, pod.Labels})
	}
}

// candidates returns few pods, among which are all that a selector matches.
func (index podIndex) candidates(namespace string, selector labels.Selector) []memberPod {
	fewest := index[podLabel{namespace: namespace}]
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		value, isExact := selector.RequiresExactMatch(r.Key())
		if pods := index[podLabel{namespace, r.Key(), value}]; isExact && len(pods) < len(fewest) {
			fewest = pods
		}
	}
	return fewest
}

// follow links m with the target of one of its references. named are the members with the target's name.
func (m *member) follow(r reference, named, charts []*member) {
	targets := filter(named, func(o *member) bool { return o.is(r) })
	if r.relation == supports {
		if len(targets) == 0 {
			targets = filter(charts, func(o *member) bool { return o.mayRender(r) })
		}
		m.serves = append(m.serves, targets...)
		return
	}

	for _, target := range targets {
		target.serves = append(target.serves, m)
	}
	if r.relation == reads && m.Key.Group == "batch" {
		m.serves = append(m.serves, targets...)
	}
}

// images returns the images of a member's containers.
func (m *member) images() sets.Set[string] {
	images := sets.New[string]()
	if pod, _ := m.Pod(); pod != nil {
		for _, c := range pod.Spec.Containers {
			images.Insert(c.Image)
		}
	}
	return images
}
