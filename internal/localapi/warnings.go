package localapi

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/apis/flowcontrol"
	"k8s.io/kubernetes/pkg/apis/networking"
	"k8s.io/kubernetes/pkg/apis/storage"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/localapi/podgates"
)

// warnings is an admission plugin that warns of objects that are stored but have
// no effect on this node. It rejects nothing, so that charts install unchanged.
type warnings struct {
	*admission.Handler

	client kubernetes.Interface
	// enforcesPolicies is whether the node enforces NetworkPolicies.
	enforcesPolicies bool
}

func newWarnings(client kubernetes.Interface, enforcesPolicies bool) warnings {
	return warnings{admission.NewHandler(admission.Create, admission.Update), client, enforcesPolicies}
}

// Admit warns of the fields of a pod or pod template that the registry drops, which it does before Validate.
func (w warnings) Admit(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	kind := a.GetKind()
	if a.GetSubresource() != "" || kind.Kind != "Pod" && workload.TemplatePath(kind.Kind) == "" {
		return nil
	}
	if _, isCustom := a.GetObject().(runtime.Unstructured); isCustom {
		return nil
	}
	obj, err := o.GetObjectConvertor().ConvertToVersion(a.GetObject(), kind.GroupVersion())
	if err != nil {
		return nil // the registry reports it
	}

	var dropped []string
	if pod, ok := obj.(*v1.Pod); ok && !metav1.HasAnnotation(pod.ObjectMeta, v1.MirrorPodAnnotationKey) {
		dropped = podgates.Dropped(&pod.Spec, "spec")
	} else if template, path := workload.Template(obj); template != nil {
		dropped = podgates.Dropped(&template.Spec, path+".spec")
	}
	for _, field := range dropped {
		warning.AddWarning(ctx, "", fmt.Sprintf("%s: %s; %s", field, podgates.Message, podgates.Remedy))
	}
	return nil
}

func (w warnings) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if a.GetSubresource() != "" {
		return nil
	}
	switch obj := a.GetObject().(type) {
	case *networking.NetworkPolicy:
		if !w.enforcesPolicies {
			warning.AddWarning(ctx, "", advice.NetworkPolicy(obj.Name))
		}
	case *flowcontrol.FlowSchema, *flowcontrol.PriorityLevelConfiguration:
		warning.AddWarning(ctx, "", fmt.Sprintf("%s %q affects only aggregated API servers: Holdfast's API server does not use priority and fairness", a.GetKind().Kind, a.GetName()))
	case *storage.CSIStorageCapacity:
		if a.GetOperation() == admission.Create { // its driver updates it all the time
			warning.AddWarning(ctx, "", "CSIStorageCapacity does not affect scheduling: there is one node, so its driver is asked for every volume")
		}
	case *networking.Ingress:
		// Failing to look up a warning is no reason to reject the write.
		if classes, err := w.client.NetworkingV1().IngressClasses().List(ctx, metav1.ListOptions{}); err == nil {
			if cause, remedy := advice.Ingress(obj.Name, obj.Spec.IngressClassName, classes.Items); cause != "" {
				warning.AddWarning(ctx, "", cause+"; "+string(remedy))
			}
		}
	}
	return nil
}
