package apiclient

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"
)

// Each message is sent only after the previous one has arrived, so one that is held back for good
// hangs the test.
func TestBatchingDeliversEverything(t *testing.T) {
	sizes, arrived := []int{1, 1, 5 * batchBytes, 100}, make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for _, size := range sizes {
			if _, err := w.Write(make([]byte, size)); err != nil || http.NewResponseController(w).Flush() != nil {
				t.Errorf("cannot send %d bytes: %v", size, err)
			}
			<-arrived
		}
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	defer close(arrived)
	client, err := NewBatching(&rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.CloseIdleConnections()
	response, err := client.HTTP.Get(client.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.ProtoMajor != 2 {
		t.Errorf("got %s, which has no health checks", response.Proto)
	}
	for _, size := range sizes {
		if _, err := io.CopyN(io.Discard, response.Body, int64(size)); err != nil {
			t.Fatal(err)
		}
		arrived <- struct{}{}
	}
	if n, err := io.Copy(io.Discard, response.Body); n > 0 || err != nil {
		t.Errorf("%d more bytes, %v", n, err)
	}
}
