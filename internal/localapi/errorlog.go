package localapi

import (
	"context"
	"slices"
	"strings"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/klog/v2"
)

// demoteRoutineErrors logs at debug level what upstream's controllers report as
// errors during any normal rollout. The handlers are global, so it runs once.
var demoteRoutineErrors = sync.OnceFunc(func() {
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = []utilruntime.ErrorHandler{func(ctx context.Context, err error, msg string, keysAndValues ...any) {
		if ctx.Err() != nil || isRoutine(err, msg) {
			klog.FromContext(ctx).WithValues("err", err).Info(msg, keysAndValues...)
			return
		}
		for _, handle := range handlers {
			handle(ctx, err, msg, keysAndValues...)
		}
	}}
})

// routineErrors are matched as text, because controllers do not wrap errors.
var routineErrors = []string{
	// A write from an outdated cache, which is retried.
	"the object has been modified",
	// A sync that waits for the cache to show the controller's own write.
	"is not as new as written version",
	// A Service whose IPAddress is not cached yet. The repair also emits an event.
	"is not allocated; repairing",
	// The garbage collector's sync was restarted for another resource. An informer
	// that cannot sync reports that itself.
	"timed out waiting for dependency graph builder sync",
}

func isRoutine(err error, msg string) bool {
	if err == nil {
		return false
	}
	// The informer of a deleted CustomResourceDefinition retries until it returns.
	if msg == "Failed to watch" && apierrors.IsNotFound(err) {
		return true
	}
	return slices.ContainsFunc(routineErrors, func(text string) bool { return strings.Contains(err.Error(), text) })
}
