// Package informer creates client-go informers that list again after a restore of etcd. The informers of
// client-go's own constructors resume their watches, and silently miss changes.
package informer

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// Options are the optional settings of an informer.
type Options struct {
	// LabelSelector narrows the collection.
	LabelSelector string
	// Resync is the period at which handlers receive all objects again. Default: never.
	Resync time.Duration
}

// New returns an informer for the objects of client, which have the type of example. clientset is the
// clientset that client comes from. client-go queries it to learn whether lists can be streamed.
func New[L runtime.Object](clientset any, client listwatch.Client[L], example runtime.Object, opts Options) cache.SharedIndexInformer {
	client = listwatch.DetectRestore(client)
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			options.LabelSelector = opts.LabelSelector
			return client.List(ctx, options)
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			options.LabelSelector = opts.LabelSelector
			return client.Watch(ctx, options)
		},
	}
	return cache.NewSharedIndexInformer(cache.ToListWatcherWithWatchListSemantics(source, clientset), example, opts.Resync, cache.Indexers{})
}
