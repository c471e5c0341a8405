package applier

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
)

// maxGets is the number of changed objects above which one list is cheaper than a request for each.
const maxGets = 8

// listLabeled returns the objects of a resource that have Label. A list would make the API server decode all of them
// in full, so it reads only those that [Config.Cache] shows to have changed since the last round.
func (r *round) listLabeled(ctx context.Context, gvr schema.GroupVersionResource) ([]*object, error) {
	if objects, ok := r.refresh(ctx, gvr); ok {
		return objects, nil
	}
	list, err := r.metadata.Resource(gvr).List(ctx, metav1.ListOptions{LabelSelector: Label})
	if err != nil {
		return nil, err
	}
	objects := make([]*object, len(list.Items))
	for i, item := range list.Items {
		objects[i] = &item // a copy, which does not retain the list
	}
	return objects, nil
}

func (r *round) refresh(ctx context.Context, gvr schema.GroupVersionResource) (objects []*object, ok bool) {
	cached, ok := r.cfg.Cache.Get(ctx, gvr)
	var changed []types.NamespacedName
	for _, item := range cached {
		now := item.(metav1.Object)
		if _, isLabeled := now.GetLabels()[Label]; !isLabeled {
			continue
		}
		if last := r.labeled[now.GetUID()]; last != nil && last.ResourceVersion == now.GetResourceVersion() {
			objects = append(objects, last)
		} else {
			changed = append(changed, types.NamespacedName{Namespace: now.GetNamespace(), Name: now.GetName()})
		}
	}
	if !ok || len(changed) > maxGets {
		return nil, false
	}

	for _, name := range changed {
		obj, err := r.metadata.Resource(gvr).Namespace(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
		if err != nil {
			return nil, false // the list meets the error again, unless the object has only been deleted
		}
		objects = append(objects, obj)
	}
	return objects, true
}
