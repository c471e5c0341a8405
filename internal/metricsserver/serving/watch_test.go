package serving

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"k8s.io/apiserver/pkg/endpoints/request"
)

// A watch has no request timeout, leaves room for other requests, and ends cleanly at shutdown.
func TestWatch(t *testing.T) {
	r := start(t, func(c *Config) {
		c.MaxInFlight, c.MaxWatch = 1, time.Hour
		c.Handlers["/apis/"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, bounded := r.Context().Deadline(); bounded || http.NewResponseController(w).Flush() != nil {
				return
			}
			<-request.ServerShutdownSignalFrom(r.Context()).ShuttingDown()
			fmt.Fprint(w, "drained")
		})
	})
	r.want("/apis/g/v1/pods?watch=true", "403", "")
	resp, err := (&http.Client{Transport: r.transport}).Get("https://" + r.address() + "/apis/g/v1/pods?watch=true&user")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	r.want("/version?user", "200", "")
	r.stop()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "drained" {
		t.Errorf("got %q, %v", body, err)
	}
}
