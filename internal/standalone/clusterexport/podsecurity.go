package clusterexport

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
)

// policyOf returns the Pod Security levels of a node.
func policyOf(source Source) (*podsecurity.Policy, error) {
	var namespaces []*corev1.Namespace
	for _, obj := range source.Objects {
		if kindOf(obj) == kindNamespace {
			namespaces = append(namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: obj.GetName(), Labels: obj.GetLabels()}})
		}
	}
	return podsecurity.New(source.Config.Security.PodSecurity, namespaces)
}

// needsLevel reports whether only the node's configuration restricts the pods of a namespace. A cluster does not have
// that configuration, and would run the templates whose pods the node rejects, whoever has written them.
func (p *planner) needsLevel(namespace *object) bool {
	_, hasLabel := namespace.GetLabels()[api.EnforceLevelLabel]
	return !hasLabel && p.policy.Level(namespace.GetName()) != api.LevelPrivileged
}

// labelLevel writes the Pod Security level of a namespace into its labels, if the cluster needs it there.
func (p *planner) labelLevel(namespace *object) {
	if !p.needsLevel(namespace) {
		return
	}
	level := string(p.policy.Level(namespace.GetName()))
	namespace.SetLabels(labels.Merge(namespace.GetLabels(), labels.Set{api.EnforceLevelLabel: level}))
	p.note(topicPodSecurityLevel, namespace, level)
}

// checkLevel notes a workload whose pods its namespace rejects. specPath is the result of podSpecPath.
func (p *planner) checkLevel(e *entry, specPath []string) error {
	fields, _, err := unstructured.NestedMap(e.exported.Object, specPath[:len(specPath)-1]...)
	if err != nil {
		return err
	}
	var template corev1.PodTemplateSpec // a Pod has the same two fields
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &template); err != nil {
		return err
	}
	if p.policy.Admits(e.original.GetNamespace(), &template) {
		return nil
	}

	p.note(topicRejectedPods, e.original, "")
	if kindOf(e.original) == kindPod && e.stage == stageWorkloads {
		e.stage = stageRejectedPods
	}
	return nil
}
