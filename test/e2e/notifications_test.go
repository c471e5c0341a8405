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

// TestNotifications follows a failed Job from the node to a webhook on its own host.
func TestNotifications(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	var mu sync.Mutex
	var received strings.Builder
	var listener net.Listener
	host.host.do(t, func() (err error) {
		listener, err = net.Listen("tcp4", "127.0.0.1:8099")
		return err
	})
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(&received, r.URL.Path, string(body))
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	hasReceived := func(texts ...string) func() error {
		return func() error {
			mu.Lock()
			defer mu.Unlock()
			return containsAll(received.String(), texts...)
		}
	}

	n := host.startNode(t, `notifications: {urls: ["generic+http://127.0.0.1:8099/hook?template=json"], heartbeatURL: "http://127.0.0.1:8099/beat"}`)
	n.write("job.yaml", `{apiVersion: batch/v1, kind: Job, metadata: {name: import}, spec: {backoffLimit: 0, template: {spec: {
  restartPolicy: Never, containers: [{name: c, image: "holdfast.local/demo:latest", args: [exit, "3"]}]}}}}`)
	n.eventually("the heartbeat arrives", hasReceived("/beat"))
	n.holdfast("notify", "test")
	n.eventually("the test message arrives", hasReceived("/hook", "Notifications of node edge-1 work"))
	n.eventually("the failed Job is announced", func() error {
		n.report() // evaluates the problems
		return hasReceived("ERROR Job default/import: JobFailed")()
	})
}
