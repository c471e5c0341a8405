package listwatch

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Funcs is a [Sink] that receives each list as a whole.
type Funcs[T Object] struct {
	// Keep may trim an object, and returns false to drop it. Default: no object is dropped.
	Keep      func(T) bool
	OnReplace func([]T)
	OnPut     func(T)
	OnDelete  func(T)

	listing bool // set between BeginList and EndList
	listed  []T  // the objects of the list in progress
}

// BeginList implements Sink.
func (f *Funcs[T]) BeginList() {
	f.listing = true
	f.listed = nil
}

// EndList implements Sink.
func (f *Funcs[T]) EndList() {
	listed := f.listed
	f.listing = false
	f.listed = nil
	f.OnReplace(listed)
}

// Put implements Sink.
func (f *Funcs[T]) Put(object T) {
	switch {
	case f.Keep != nil && !f.Keep(object):
		// The object is dropped.
	case f.listing:
		f.listed = append(f.listed, object)
	default:
		f.OnPut(object)
	}
}

// Delete implements Sink.
func (f *Funcs[T]) Delete(object T) {
	if f.Keep == nil || f.Keep(object) {
		f.OnDelete(object)
	}
}

// DropManagedFields is a Keep function. The managed fields make up much of an object's size.
func DropManagedFields[T metav1.Object](object T) bool {
	object.SetManagedFields(nil)
	return true
}
