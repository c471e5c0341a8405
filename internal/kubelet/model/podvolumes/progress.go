package podvolumes

import "context"

type progressKey struct{}

// WithProgress returns a context in which [ReportProgress] calls report. report must be cheap, and safe
// for concurrent use.
func WithProgress(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, progressKey{}, report)
}

// ReportProgress shows that a volume operation does not hang. An operation on a tree calls it as it advances.
func ReportProgress(ctx context.Context) {
	if report, ok := ctx.Value(progressKey{}).(func()); ok {
		report()
	}
}
