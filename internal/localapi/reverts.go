package localapi

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
)

// A RevertWarning returns the warning for a write that the node is going to undo, or "". updated is nil for a deletion.
// Both objects have their managed fields, and may be the Scale of the resource's object.
type RevertWarning func(resource schema.GroupResource, fieldManager string, old, updated metav1.Object) string

// ConnectManifests lets the server warn of the writes that the manifests override. It must be called before Run.
func (s *Server) ConnectManifests(warn RevertWarning) { s.revertWarning = warn }

// revertsPlugin is the admission plugin that sends a [RevertWarning] to the client.
type revertsPlugin struct{ warn RevertWarning }

func (p revertsPlugin) Handles(op admission.Operation) bool {
	return p.warn != nil && (op == admission.Update || op == admission.Delete)
}

// Admit handles updates. Only in this phase does a Scale have managed fields.
func (p revertsPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if a.GetOperation() == admission.Update {
		p.check(ctx, a)
	}
	return nil
}

// Validate handles deletions. Only this phase sees the deleted object.
func (p revertsPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if a.GetOperation() == admission.Delete {
		p.check(ctx, a)
	}
	return nil
}

func (p revertsPlugin) check(ctx context.Context, a admission.Attributes) {
	updated, _ := a.GetObject().(metav1.Object)
	var fieldManager string
	if options, ok := a.GetOperationOptions().(*metav1.UpdateOptions); ok && options != nil {
		fieldManager = options.FieldManager
	}
	if old, ok := a.GetOldObject().(metav1.Object); ok {
		warning.AddWarning(ctx, "", p.warn(a.GetResource().GroupResource(), fieldManager, old, updated)) // An empty text is not sent.
	}
}
