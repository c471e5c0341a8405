package objectref

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestReferencesStayInTheirNamespace(t *testing.T) {
	owner := &metav1.ObjectMeta{Namespace: "shop", UID: "web"}

	for namespace, want := range map[string]bool{"shop": true, "guest": false, "": false} {
		holder := metav1.ObjectMeta{Namespace: namespace, OwnerReferences: []metav1.OwnerReference{{UID: "web", Controller: new(true)}}}
		if got := IsControlledBy(&holder, owner); got != want {
			t.Errorf("an object in namespace %q: IsControlledBy = %t, want %t", namespace, got, want)
		}

		event := &v1.Event{ObjectMeta: holder, InvolvedObject: v1.ObjectReference{Namespace: "shop", UID: "web"}}
		if got := Involved(event) == Of(owner); got != want {
			t.Errorf("an Event in namespace %q is about the object: got %t, want %t", namespace, got, want)
		}
	}
}

func TestOwnerThatIsNoController(t *testing.T) {
	obj := &metav1.ObjectMeta{Namespace: "shop", OwnerReferences: []metav1.OwnerReference{{UID: "web"}}}
	if id, ok := Controller(obj); ok {
		t.Errorf("got the controller %v, want none", id)
	}
}
