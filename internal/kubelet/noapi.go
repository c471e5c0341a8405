package kubelet

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"path"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
)

// A kubelet without an API server has the same components as any other. Those that wait for the
// Node's registration stay idle, and a request for an object fails with errNoAPI.

var errNoAPI = errors.New("the kubelet runs without --kubeconfig")

// failingTransport fails every request without using the network.
type failingTransport struct{}

func (failingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		return nil, errors.Join(errNoAPI, r.Body.Close())
	}
	return nil, errNoAPI
}

func newFailingClient() (*kubeapi.Client, error) {
	return kubeapi.New(&rest.Config{Host: "https://no-api-server.invalid", Transport: failingTransport{}, QPS: -1})
}

func (e *env) apiFailed() bool { return e.APIFailed != nil && e.APIFailed() }

// services returns the source of the Services that pods see in their environment.
func (e *env) services(objects *objectGroup) func(ctx context.Context, namespace string) ([]*v1.Service, error) {
	return func(ctx context.Context, namespace string) ([]*v1.Service, error) {
		if e.noAPI || e.apiFailed() {
			return nil, nil
		}
		return objects.store.Services(ctx, namespace)
	}
}

// runEvents sends events to the API until ctx is done. A kubelet without an API logs them instead.
func (e *env) runEvents(ctx context.Context) error {
	if !e.noAPI {
		return e.events.run(ctx)
	}
	log := e.logger("events")
	logging := e.events.broadcaster.StartEventWatcher(func(event *v1.Event) {
		level := slog.LevelDebug
		object := event.InvolvedObject
		if event.Type == v1.EventTypeWarning {
			level = slog.LevelWarn
		}
		log.Log(ctx, level, "event", "object", object.Kind+" "+path.Join(object.Namespace, object.Name), "reason", event.Reason, "output", event.Message)
	})
	<-ctx.Done()
	logging.Stop()
	e.events.broadcaster.Shutdown()
	return nil
}
