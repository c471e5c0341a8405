//go:build full

package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// A webhook records the requests that it receives on port 8099 of a host.
type webhook struct {
	mu       sync.Mutex
	received strings.Builder
}

func serveWebhook(t *testing.T, host *isolatedHost) *webhook {
	w := new(webhook)
	var listener net.Listener
	host.host.do(t, func() (err error) {
		listener, err = net.Listen("tcp4", "127.0.0.1:8099")
		return err
	})
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.mu.Lock()
		defer w.mu.Unlock()
		fmt.Fprintln(&w.received, r.URL.Path, string(body))
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return w
}

func (w *webhook) text() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.received.String()
}

func (w *webhook) hasReceived(texts ...string) func() error {
	return func() error { return containsAll(w.text(), texts...) }
}

// TestNotifications follows a failed Job from the node to a webhook on its own host.
func TestNotifications(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	hook := serveWebhook(t, host)
	n := host.startNode(t, `notifications: {urls: ["generic+http://127.0.0.1:8099/hook?template=json"], heartbeatURL: "http://127.0.0.1:8099/beat"}`)
	n.write("job.yaml", `{apiVersion: batch/v1, kind: Job, metadata: {name: import}, spec: {backoffLimit: 0, template: {spec: {
  restartPolicy: Never, containers: [{name: c, image: "holdfast.local/demo:latest", args: [exit, "3"]}]}}}}`)
	n.eventually("the heartbeat arrives", hook.hasReceived("/beat"))
	n.holdfast("notify", "test")
	n.eventually("the test message arrives", hook.hasReceived("/hook", "Notifications of node edge-1 work"))
	n.eventually("the failed Job is announced", func() error {
		n.report() // evaluates the problems
		return hook.hasReceived("ERROR Job default/import: JobFailed")()
	})
}
