package rollout

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An obstacle is a message that says why an edit is not rolled back. unrestorable begins the obstacles that
// the operator cannot override.
const unrestorable = "the last good version cannot be restored: "

// Unrestorable returns the obstacle for a problem that the last good version would have.
func Unrestorable(p manifest.Problem) string {
	return fmt.Sprintf("%s%s: %s", unrestorable, p.Object, p.Message)
}

// CheckRollback runs the checks of an edit on the rollback of a trial. back leads from the active documents
// to the restored documents. restored are the documents of the groups that are rolled back together.
// It returns an obstacle, or else the images that must be pulled first.
func (c *Cluster) CheckRollback(ctx context.Context, t *Trial, back Edit, restored []manifest.Document) (obstacle string, images []Image, err error) {
	f, err := c.check(ctx, back, t.objects())
	if err != nil {
		return "", nil, err
	}
	f.Missing = slices.DeleteFunc(f.Missing, func(m Missing) bool { return m.External && m.IsProvidedBy(restored) })
	return f.obstacle(), f.Images, nil
}

// obstacle returns why findings forbid a rollback, or "".
func (f Findings) obstacle() string {
	for _, r := range f.Rejected {
		if r.Immutable {
			return fmt.Sprintf("%s%s would have to be deleted first, because a field is immutable", unrestorable, r.Key)
		}
	}
	if problems := f.Problems(); len(problems) > 0 {
		return Unrestorable(problems[0])
	}
	return ""
}

// Exposure returns an obstacle if a rollback removes a NetworkPolicy that also guards pods other than
// the pods of good, the last good version. Otherwise it returns "".
func (c *Cluster) Exposure(ctx context.Context, back Edit, good []manifest.Document) (string, error) {
	if !slices.ContainsFunc(back.Removed(), isNetworkPolicy) {
		return "", nil
	}
	pods, err := c.listPods(ctx)
	if err != nil {
		return "", err
	}
	return exposure(back, good, pods), nil
}

func exposure(back Edit, good []manifest.Document, pods []*v1.Pod) string {
	if slices.ContainsFunc(back.Added(), isNetworkPolicy) {
		return "" // the rollback undoes a rename, so another policy replaces the removed policy
	}
	own := slices.Concat(good, back.Removed())
	for _, c := range back.Changed() {
		own = append(own, c.Old)
	}
	for _, policy := range back.Removed() {
		for _, pod := range pods {
			isOwn := slices.ContainsFunc(own, func(d manifest.Document) bool { return describes(d, pod) })
			isGuarded := isActive(pod) && selects(policy, pod.Namespace, pod.Labels)
			if isGuarded && !isOwn {
				return fmt.Sprintf("a rollback removes %s, which also guards other pods", policy.Key)
			}
		}
	}
	return ""
}

// describes reports whether a pod has the labels of a document's template.
func describes(d manifest.Document, pod *v1.Pod) bool {
	template, _ := d.Pod()
	hasLabels := template != nil && len(template.Labels) > 0
	if !hasLabels || d.Key.Namespace != pod.Namespace {
		return false
	}
	selector := labels.SelectorFromValidatedSet(template.Labels)
	return selector.Matches(labels.Set(pod.Labels))
}

// Restricts reports whether an object may prevent the pods of the documents from starting, or block their traffic.
func Restricts(object manifest.Document, docs []manifest.Document) bool {
	return slices.ContainsFunc(docs, func(d manifest.Document) bool {
		pod, _ := d.Pod()
		if pod == nil {
			return false
		}
		switch object.Object.(type) {
		case *v1.ResourceQuota, *v1.LimitRange:
			return object.Key.Namespace == d.Key.Namespace
		default:
			return selects(object, d.Key.Namespace, pod.Labels)
		}
	})
}

func isNetworkPolicy(d manifest.Document) bool {
	_, ok := d.Object.(*networkingv1.NetworkPolicy)
	return ok
}

// selects reports whether a document is a NetworkPolicy for the pods with these labels.
func selects(d manifest.Document, namespace string, podLabels labels.Set) bool {
	policy, ok := d.Object.(*networkingv1.NetworkPolicy)
	if !ok || d.Key.Namespace != namespace {
		return false
	}
	selector, err := metav1.LabelSelectorAsSelector(&policy.Spec.PodSelector)
	return err == nil && selector.Matches(podLabels)
}
