package applier

import (
	"reflect"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"
)

// listLifetime is how long a list is reused. A claim that someone gives to an owner within that time is deleted with it.
const listLifetime = time.Second

// sharedLists has the lists with which the objects of one kind are checked before their deletion. It is not safe for
// concurrent use, and its lists must not be changed.
type sharedLists struct {
	kind    schema.GroupKind
	expires time.Time
	lists   map[listKey]any
}

type listKey struct {
	collection
	items reflect.Type
}

// forKind returns the lists for the next object to delete, which are l if those are still valid. It returns nil for a
// kind whose controller may be creating claims. l may be nil.
func (l *sharedLists) forKind(kind schema.GroupKind) *sharedLists {
	switch {
	case kind == statefulSetKind || !scheme.Scheme.IsGroupRegistered(kind.Group):
		return nil
	case l != nil && l.kind == kind && time.Now().Before(l.expires):
		return l
	default:
		return &sharedLists{kind: kind, expires: time.Now().Add(listLifetime), lists: map[listKey]any{}}
	}
}

// listOnce returns the result of list, or of an earlier call for the same collection. l may be nil.
func listOnce[T any](l *sharedLists, c collection, list func() ([]T, error)) ([]T, error) {
	if l == nil {
		return list()
	}
	key := listKey{c, reflect.TypeFor[T]()}
	if items, ok := l.lists[key].([]T); ok {
		return items, nil
	}
	items, err := list()
	if err == nil {
		l.lists[key] = items
	}
	return items, err
}
