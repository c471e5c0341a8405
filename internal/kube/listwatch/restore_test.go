package listwatch_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// TestRetriedAttempts checks which of the failures that client-go hides by a retry count as an outage.
func TestRetriedAttempts(t *testing.T) {
	for name, test := range map[string]struct {
		first       http.HandlerFunc
		wantChecked bool
	}{
		"none":        {first: func(http.ResponseWriter, *http.Request) {}},
		"no response": {first: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, wantChecked: true},
		"status 429": {first: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusTooManyRequests)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				if requests.Add(1) == 1 {
					test.first(w, r)
				} else if !r.URL.Query().Has("watch") {
					fmt.Fprint(w, `{"apiVersion": "v1", "kind": "NodeList", "metadata": {"resourceVersion": "9"}}`)
				}
			}))
			defer server.Close()
			client, err := kubeapi.New(&rest.Config{Host: server.URL})
			if err != nil {
				t.Fatal(err)
			}
			w, err := listwatch.DetectRestore(client.Nodes).Watch(t.Context(), metav1.ListOptions{ResourceVersion: "10"})
			if err == nil {
				w.Stop()
			} else if !apierrors.IsResourceExpired(err) {
				t.Fatal(err)
			}
			if checked := err != nil; checked != test.wantChecked {
				t.Errorf("the version was checked: %t, want %t", checked, test.wantChecked)
			}
		})
	}
}
