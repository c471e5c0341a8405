package control

import (
	"context"
	"errors"
)

// Track wraps run so that its state is published to the registry: starting, running once ready
// is closed, and stopped or failing when it returns. ready may be nil.
func (r *StatusRegistry) Track(name string, run func(context.Context) error, ready <-chan struct{}) func(context.Context) error {
	return func(ctx context.Context) error {
		r.SetComponent(name, Starting, "")
		ended := make(chan error, 1)
		go func() { ended <- run(ctx) }()
		if ready == nil {
			r.SetComponent(name, Running, "")
		}
		for {
			select {
			case <-ready:
				r.SetComponent(name, Running, "")
				ready = nil
			case err := <-ended:
				state := Stopped
				message := ""
				if err != nil && !errors.Is(err, context.Canceled) {
					state = Failing
					message = err.Error()
				}
				r.SetComponent(name, state, message)
				return err
			}
		}
	}
}
