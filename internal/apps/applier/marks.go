package applier

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// marks tells the objects that this node has applied from copies of them. A backup tool restores labels,
// annotations and managedFields with an object, also into another namespace or onto another node. So each
// object gets a mark: a digest of its name and of the store that it was applied to. The marks are in that
// store, so they stay valid when the whole node is restored.
//
// marks is safe for concurrent use.
type marks struct {
	// store is the UID of the namespace kube-system, which cannot be deleted. It is nil before the first session.
	store atomic.Pointer[types.UID]
	// unmarked lists the objects that the node has applied without a mark. The list is nil until
	// [round.recordUnmarked] has run.
	unmarked atomic.Pointer[[]types.UID]
}

// of returns the mark for a name.
func (m *marks) of(namespace, name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%s/%s", ptr.Deref(m.store.Load(), ""), namespace, name))
	return hex.EncodeToString(sum[:8])
}

// isOriginal reports whether this node has applied a managed object under the object's name.
func (m *marks) isOriginal(obj *object) bool {
	if mark, ok := obj.Annotations[MarkAnnotation]; ok {
		return mark == m.of(obj.Namespace, obj.Name)
	}
	unmarked := ptr.Deref(m.unmarked.Load(), nil)
	return unmarked == nil || slices.Contains(unmarked, obj.UID)
}

// identifyStore reads the identity of the store, unless it is known.
func (a *Applier) identifyStore(ctx context.Context) error {
	if a.marks.store.Load() != nil {
		return nil
	}
	system, err := a.typed.CoreV1().Namespaces().Get(ctx, metav1.NamespaceSystem, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get namespace %s: %w", metav1.NamespaceSystem, err)
	}
	a.marks.store.Store(new(system.UID))
	return nil
}

// Mark returns the value of [MarkAnnotation] for a name. It is safe for concurrent use.
func (a *Applier) Mark(ctx context.Context, name types.NamespacedName) (string, error) {
	if err := a.identifyStore(ctx); err != nil {
		return "", err
	}
	return a.marks.of(name.Namespace, name.Name), nil
}
