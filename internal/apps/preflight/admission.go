package preflight

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"
	podsecurityapi "k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// admit returns why the API would reject the pods of a replacement, or else sets next.pod. A dry run sees none of the
// edit's other objects, so a rejection counts only if those cannot end it.
func (r *run) admit(ctx context.Context, next *replacement, all []*replacement) (rejection string, err error) {
	pod, controller := newPod(next.doc)
	r.detachAdded(pod)
	admitted, refusal := r.DryRunPod(ctx, controller, pod)
	if ctx.Err() != nil {
		return "", ctx.Err()
	}

	changesRules := r.changes(rollout.IsAdmissionRule)
	if admitted == nil || refusal != nil || changesRules {
		admitted = pod
		corev1.SetDefaults_Pod(admitted)
	}
	r.setPriority(admitted, next.doc)

	labels, isRelabeled := r.podSecurityLabels(pod.Namespace, apierrors.IsNotFound(refusal))
	if isRelabeled {
		if rejection, err = r.violation(admitted, labels); rejection != "" || err != nil {
			return rejection, err
		}
	}

	isCertain := false
	switch message := fmt.Sprint(refusal); {
	case refusal == nil:
	case strings.Contains(message, "violates PodSecurity"):
		isCertain = !isRelabeled
	case changesRules, r.changes(func(d manifest.Document) bool { return d.Key.Kind == "Namespace" || rollout.IsCustom(d) }):
		// Namespaces are selected by their labels, and policy engines are configured by custom resources.
	case strings.Contains(message, " quota:") || strings.Contains(message, " quota to "): // not the name of a pod
		if isCertain, err = r.exceedsQuota(ctx, message, admitted, next, all); err != nil {
			return "", err
		}
	case strings.Contains(message, "failed calling webhook"):
		// The edit may repair the webhook, if that is one of the application's workloads.
		isCertain = !slices.ContainsFunc(r.Before, func(d manifest.Document) bool { return rollout.IsLongRunning(d.Key) && !r.snapshot.HasReadyPod(d.Key) })
	case r.Opaque && (strings.Contains(message, "not found") || strings.Contains(message, "was found")):
		// A hook may create what is missing.
	default:
		isCertain = apierrors.IsForbidden(refusal) || apierrors.IsInvalid(refusal) || apierrors.IsBadRequest(refusal)
	}
	if isCertain {
		return strings.TrimPrefix(refusal.Error(), fmt.Sprintf("pods %q is forbidden: ", pod.Name)), nil
	}
	next.pod = admitted
	return "", nil
}

// missingClass matches the API's rejections of a pod whose RuntimeClass or PriorityClass does not exist.
var missingClass = regexp.MustCompile(`RuntimeClass "[^"]*" not found|no PriorityClass with name`)

func admissionRemedy(rejection string) shellword.Remedy {
	if missingClass.MatchString(rejection) {
		return "define the class, or correct its name in the workload"
	}
	return "adapt the workload, or change the policy that rejects it"
}

// newPod returns a pod as the controller of a workload would create it, and that controller's service account. The
// pod's name is fixed, so that a rejection reads the same each time.
func newPod(d manifest.Document) (pod *v1.Pod, controller string) {
	const hash = "new"
	template, _ := d.Pod()
	pod = &v1.Pod{Spec: *rollout.SpecsOf(d)[0].DeepCopy()}
	pod.Namespace = d.Key.Namespace
	pod.Name = d.Key.Name + "-" + hash
	pod.Annotations = maps.Clone(template.Annotations)
	pod.Labels = maps.Collect(maps.All(template.Labels))

	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: d.Key.Kind, Name: d.Key.Name, UID: hash, Controller: new(true)}
	switch d.Key.Kind {
	case "Deployment":
		controller = "replicaset-controller"
		owner.Kind = "ReplicaSet"
		owner.Name = pod.Name
		pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey] = hash
	case "StatefulSet":
		controller = "statefulset-controller"
	default:
		controller = "daemon-set-controller"
	}
	pod.OwnerReferences = []metav1.OwnerReference{owner}
	return pod, controller
}

// changes reports whether the edit adds, changes or removes a document that matches.
func (r *run) changes(matches func(manifest.Document) bool) bool {
	return slices.ContainsFunc(r.Removed(), matches) || slices.ContainsFunc(r.Written(), func(c manifest.Edit) bool { return matches(c.New) })
}

// detachAdded removes a pod's references to objects that the edit adds. Admission would end at the first of those.
func (r *run) detachAdded(pod *v1.Pod) {
	for _, d := range r.Added() {
		switch spec := &pod.Spec; {
		case d.Key == manifest.Key{Kind: "ServiceAccount", Namespace: pod.Namespace, Name: spec.ServiceAccountName}:
			spec.ServiceAccountName = ""
			spec.DeprecatedServiceAccount = ""
		case d.Key.Kind == "PriorityClass" && d.Key.Name == spec.PriorityClassName:
			spec.PriorityClassName = ""
		case d.Key.Kind == "RuntimeClass" && spec.RuntimeClassName != nil && d.Key.Name == *spec.RuntimeClassName:
			spec.RuntimeClassName = nil
		}
	}
}

// setPriority gives the pod of a workload the priority of its class, if the application defines that.
func (r *run) setPriority(pod *v1.Pod, d manifest.Document) {
	template, _ := d.Pod()
	for _, other := range r.After {
		if class, ok := other.Object.(*schedulingv1.PriorityClass); ok && class.Name == template.Spec.PriorityClassName {
			pod.Spec.Priority = &class.Value
			pod.Spec.PreemptionPolicy = class.PreemptionPolicy
		}
	}
}

// podSecurityLabels returns the labels of a namespace, and whether the edit creates it or changes its Pod Security level.
func (r *run) podSecurityLabels(namespace string, isMissing bool) (labels map[string]string, isChanged bool) {
	key := manifest.Key{Kind: "Namespace", Name: namespace}
	d, isDefined := rollout.Find(r.After, key)
	if !isDefined {
		return nil, false
	}
	labels = d.Meta().GetLabels()

	var before map[string]string
	if old, wasDefined := rollout.Find(r.Before, key); wasDefined {
		before = old.Meta().GetLabels()
	}
	differs := func(name string) bool { return labels[name] != before[name] }
	return labels, isMissing || differs(podsecurityapi.EnforceLevelLabel) || differs(podsecurityapi.EnforceVersionLabel)
}

// violation returns why Pod Security would reject a pod in a namespace with the given labels, or "".
func (c *Checker) violation(pod *v1.Pod, labels map[string]string) (string, error) {
	namespace := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: pod.Namespace, Labels: labels}}
	policy, err := podsecurity.New(c.Settings.Security.PodSecurity, []*v1.Namespace{namespace})
	if err != nil {
		return "", err
	}
	return policy.Violation(pod.Namespace, &v1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}), nil
}

var exceededQuota = regexp.MustCompile(`exceeded quota: ([^,]+),`)

// exceedsQuota reports whether a quota's rejection of a pod would outlast the old pods of all replacements.
func (r *run) exceedsQuota(ctx context.Context, message string, pod *v1.Pod, next *replacement, all []*replacement) (bool, error) {
	match := exceededQuota.FindStringSubmatch(message)
	if match == nil {
		return strings.Contains(message, "must specify"), nil
	}
	quota, err := r.Cluster.Client.CoreV1().ResourceQuotas(pod.Namespace).Get(ctx, match[1], metav1.GetOptions{})
	if err != nil {
		return false, fmt.Errorf("read the quota %s/%s: %w", pod.Namespace, match[1], err)
	}

	for name, hard := range quota.Status.Hard {
		used, needed := quota.Status.Used[name].DeepCopy(), quotaUsage(pod, name)
		for _, other := range all {
			for _, old := range other.old {
				if old.Namespace == pod.Namespace && !podutil.IsPodTerminal(old) {
					used.Sub(quotaUsage(old, name))
				}
			}
		}
		for range max(next.required, 1) {
			used.Add(needed)
		}
		if !needed.IsZero() && used.Cmp(hard) > 0 {
			return true, nil
		}
	}
	return false, nil
}

// quotaUsage returns how much a pod counts towards one limit of a quota.
func quotaUsage(pod *v1.Pod, name v1.ResourceName) resource.Quantity {
	if name == v1.ResourcePods || name == "count/pods" {
		return *resource.NewQuantity(1, resource.DecimalSI)
	}
	if limited, isLimit := strings.CutPrefix(string(name), "limits."); isLimit {
		return resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})[v1.ResourceName(limited)]
	}
	requested := strings.TrimPrefix(string(name), v1.DefaultResourceRequestsPrefix)
	return resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})[v1.ResourceName(requested)]
}
