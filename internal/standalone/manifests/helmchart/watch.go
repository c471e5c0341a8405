package helmchart

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// A secretWatch signals changes of revisions, and of the Secrets that charts name.
type secretWatch struct {
	*Controller
	cancel context.CancelFunc // nil while it is inactive
}

// setActive starts or stops the watch. Its goroutine is among the Controller's.
func (w *secretWatch) setActive(ctx context.Context, active bool) {
	switch {
	case active && w.cancel == nil:
		ctx, cancel := context.WithCancel(ctx)
		w.cancel = cancel
		w.running.Go(func() { w.run(ctx) })
	case !active && w.cancel != nil:
		w.cancel()
		w.cancel = nil
	}
}

func (w *secretWatch) run(ctx context.Context) {
	type secret = *metav1.PartialObjectMetadata
	listwatch.New(listwatch.Config[secret]{
		Source: listwatch.Typed[secret](w.secrets),
		Sink: &listwatch.Funcs[secret]{
			Keep:      listwatch.DropManagedFields[secret],
			OnReplace: func([]secret) { w.inputChanged.Notify() },
			OnPut:     w.onChange,
			OnDelete:  w.onChange,
		},
	}).Run(ctx) // a reconcile reports the errors of the same resource
}

func (w *secretWatch) onChange(secret *metav1.PartialObjectMetadata) {
	if secret.Labels["owner"] == "helm" {
		w.changed.Notify()
	}
	for _, ch := range w.desired.Load().charts {
		if ch.namespace() == secret.Namespace && ch.namesSecret(secret.Name) {
			w.inputChanged.Notify()
		}
	}
}

func (c *chart) namesSecret(name string) bool {
	return name == c.spec.AuthSecret.Name || name == c.spec.DockerRegistrySecret.Name ||
		slices.ContainsFunc(slices.Concat(c.spec.ValuesSecrets, c.config.ValuesSecrets), func(s valuesSecret) bool { return s.Name == name })
}
