// Package objectref resolves the references between API objects: owner references, and the subjects of Events.
//
// The API server does not check a reference, so whoever may write an object can put any UID into it. A reference
// therefore reaches only the namespace of the object that holds it. To get that rule, compare and index by [ID],
// never by the UID in a reference.
package objectref

import (
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// An ID identifies an object. The zero ID identifies none.
type ID struct {
	Namespace string
	UID       types.UID
}

func (id ID) String() string { return id.Namespace + "/" + string(id.UID) }

// Of returns the ID of an object.
func Of(obj metav1.Object) ID { return Resolve(obj, obj.GetUID()) }

// Resolve returns the ID that a UID stands for in a field of holder. For a namespaced holder, that is never the ID of a
// cluster-scoped object.
func Resolve(holder metav1.Object, uid types.UID) ID {
	return ID{Namespace: holder.GetNamespace(), UID: uid}
}

// Controller returns the ID of an object's controller, and whether the object names a controller.
func Controller(obj metav1.Object) (ID, bool) {
	ref := metav1.GetControllerOfNoCopy(obj)
	if ref == nil {
		return ID{}, false
	}
	return Resolve(obj, ref.UID), true
}

// IsControlledBy reports whether owner is the controller of obj. Unlike [metav1.IsControlledBy], it compares their
// namespaces too.
func IsControlledBy(obj, owner metav1.Object) bool {
	controller, ok := Controller(obj)
	return ok && controller == Of(owner)
}

// Involved returns the ID of the object that an Event is about. It ignores involvedObject.namespace, which the API
// server does not compare with the Event's namespace if the Event has an eventTime.
func Involved(event *v1.Event) ID { return Resolve(event, event.InvolvedObject.UID) }
