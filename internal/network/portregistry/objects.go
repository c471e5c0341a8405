package portregistry

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// requestsOf returns the requests of a pod. Their owner is the pod's Deployment, StatefulSet or DaemonSet, which
// thus retains the ports between two pods. Any other pod is its own owner.
func requestsOf(pod *v1.Pod) []hostport.Request {
	owner := health.Object(workload.Of(pod))
	if !slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet"}, owner.Kind) {
		owner = health.Pod(pod.Namespace, pod.Name)
	}
	return hostport.OfPod(owner, pod.Labels, &pod.Spec)
}

// adopt grants the running pods their ports, unless it has done so. They have no holds if an earlier release has
// started them, or if the file was lost. After an error, the next decision repeats it.
func (r *Registry) adopt(ctx context.Context) {
	if r.adopted.Load() {
		return
	}
	pods, err := r.cfg.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "status.phase=" + string(v1.PodRunning)})
	if err != nil {
		r.cfg.Log.Debug("cannot list the pods with host ports", "err", err)
		return
	}
	r.Update(func(holds []Hold) []Hold {
		for _, pod := range pods.Items {
			if pod.Status.Phase == v1.PodRunning && workload.IsActive(&pod) {
				holds = grant(holds, requestsOf(&pod))
			}
		}
		return holds
	})
	r.adopted.Store(true)
}

// releaseStale removes those of some holds whose owners no longer request their ports.
func (r *Registry) releaseStale(ctx context.Context, holds []Hold) {
	for _, h := range holds {
		if h.Application != "" {
			continue
		}
		switch requested, err := r.isRequested(ctx, h); {
		case err != nil && !apierrors.IsNotFound(err):
			r.cfg.Log.Debug("cannot read the holder of a host port; retaining the port", "object", h.Owner.String(), "err", err)
		case err != nil, !requested:
			r.Update(func(holds []Hold) []Hold { return slices.DeleteFunc(holds, h.equal) })
		}
	}
}

// isRequested reads the owner of a hold, and reports whether it still requests the port. A pod that runs an
// earlier template needs no hold, because the binder and the Service proxy see its port.
func (r *Registry) isRequested(ctx context.Context, h Hold) (bool, error) {
	namespace, name, opts := h.Owner.Namespace, h.Owner.Name, metav1.GetOptions{}
	inTemplate := func(owner metav1.Object, replicas *int32, template *v1.PodTemplateSpec) bool {
		needsPods := owner.GetDeletionTimestamp() == nil && ptr.Deref(replicas, 1) > 0
		return needsPods && slices.ContainsFunc(hostport.OfPod(h.Owner, nil, &template.Spec), h.Concerns)
	}

	switch h.Owner.Kind {
	case "Service":
		s, err := r.cfg.Client.CoreV1().Services(namespace).Get(ctx, name, opts)
		return err == nil && publishes(s, h.Port), err
	case "Deployment":
		d, err := r.cfg.Client.AppsV1().Deployments(namespace).Get(ctx, name, opts)
		return err == nil && inTemplate(d, d.Spec.Replicas, &d.Spec.Template), err
	case "StatefulSet":
		s, err := r.cfg.Client.AppsV1().StatefulSets(namespace).Get(ctx, name, opts)
		return err == nil && inTemplate(s, s.Spec.Replicas, &s.Spec.Template), err
	case "DaemonSet":
		d, err := r.cfg.Client.AppsV1().DaemonSets(namespace).Get(ctx, name, opts)
		return err == nil && inTemplate(d, nil, &d.Spec.Template), err
	default:
		return r.isRequestedByPod(ctx, h)
	}
}

func (r *Registry) isRequestedByPod(ctx context.Context, h Hold) (bool, error) {
	requests := func(pod *v1.Pod) bool {
		return workload.IsActive(pod) && slices.ContainsFunc(requestsOf(pod), h.Concerns)
	}
	if r.cfg.StaticPods != nil {
		if pods, known := r.cfg.StaticPods(); !known || slices.ContainsFunc(pods, requests) {
			return true, nil
		}
	}
	pod, err := r.cfg.Client.CoreV1().Pods(h.Owner.Namespace).Get(ctx, h.Owner.Name, metav1.GetOptions{})
	return err == nil && requests(pod), err
}

// publishes reports whether a Service has a port on some address of the host.
func publishes(service *v1.Service, port hostport.Port) bool {
	hasAddress := service.Spec.Type == v1.ServiceTypeLoadBalancer || len(service.Spec.ExternalIPs) > 0
	return slices.ContainsFunc(service.Spec.Ports, func(p v1.ServicePort) bool {
		return p.Protocol == port.Protocol && (p.NodePort == port.Number || (hasAddress && p.Port == port.Number))
	})
}
