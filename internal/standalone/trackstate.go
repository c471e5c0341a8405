package standalone

import (
	"context"
	"errors"

	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// trackState wraps run so that its state is published to the registry: starting, running once ready
// is closed, and stopped or failing when it returns. ready may be nil.
func trackState(registry *control.StatusRegistry, name string, run func(context.Context) error, ready <-chan struct{}) func(context.Context) error {
	return func(ctx context.Context) error {
		registry.SetComponent(name, control.Starting, "")
		ended := make(chan error, 1)
		go func() { ended <- run(ctx) }()
		if ready == nil {
			registry.SetComponent(name, control.Running, "")
		}
		for {
			select {
			case <-ready:
				registry.SetComponent(name, control.Running, "")
				ready = nil
			case err := <-ended:
				state, message := control.Stopped, ""
				if err != nil && !errors.Is(err, context.Canceled) {
					state, message = control.Failing, err.Error()
				}
				registry.SetComponent(name, state, message)
				return err
			}
		}
	}
}
