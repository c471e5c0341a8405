package localapi

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"
	coreconversion "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/portchoice"
)

// portChoicesPlugin is the admission plugin that records which ports of a Service a limited user has chosen. The
// record is an annotation, so it is written, backed up and restored together with the ports.
type portChoicesPlugin struct{ administrators }

var _ admission.MutationInterface = (*portChoicesPlugin)(nil)

func (*portChoicesPlugin) Handles(op admission.Operation) bool {
	return op == admission.Create || op == admission.Update
}

// Admit sets or removes [portchoice.Annotation].
func (p *portChoicesPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	service, ok := a.GetObject().(*core.Service)
	if !ok {
		return nil
	}
	var old, next corev1.Service
	if err := coreconversion.Convert_core_Service_To_v1_Service(service, &next, nil); err != nil {
		return err
	}
	if stored, ok := a.GetOldObject().(*core.Service); ok {
		if err := coreconversion.Convert_core_Service_To_v1_Service(stored, &old, nil); err != nil {
			return err
		}
	}
	if a.GetSubresource() == "status" {
		next.Spec = old.Spec // The API ignores the spec of such a request, but stores its annotations.
	}

	if record := portchoice.Record(&old, &next, p.writerOf(ctx, a)); record != "" {
		metav1.SetMetaDataAnnotation(&service.ObjectMeta, portchoice.Annotation, record)
	} else {
		delete(service.Annotations, portchoice.Annotation)
	}
	return nil
}

func (p *portChoicesPlugin) writerOf(ctx context.Context, a admission.Attributes) portchoice.Writer {
	if !p.isAdministrator(ctx, a) {
		return portchoice.LimitedUser
	}
	if options, ok := a.GetOperationOptions().(*metav1.UpdateOptions); ok && options.FieldManager == "kubectl-annotate" {
		return portchoice.Voucher
	}
	return portchoice.Administrator
}
