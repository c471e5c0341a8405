package helmchart

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/helmerror"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSecretsInTransitAreMasked(t *testing.T) {
	const (
		request  = `{"stringData": {"password": "generated", "pin": 98765}}`
		response = `{"items": [{"data": {"password": "bG9va2VkLXVw"}}]}`
	)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got, _ := io.ReadAll(r.Body); string(got) != request {
			t.Errorf("the request: got %s, want %s", got, request)
		}
		_, _ = io.WriteString(w, response)
	}))
	defer server.Close()

	for path, want := range map[string]string{"secrets": "*** *** ***", "configmaps": "generated 98765 looked-up"} {
		masker := helmerror.NewMasker()
		client := http.Client{Transport: secretRecorder{next: server.Client().Transport, masker: masker}}
		resp, err := client.Post(server.URL+"/api/v1/namespaces/a/"+path, "application/json", strings.NewReader(request))
		testkit.Must(t, err)
		if got, _ := io.ReadAll(resp.Body); string(got) != response {
			t.Errorf("the response: got %s, want %s", got, response)
		}
		resp.Body.Close()
		if got := masker.Text("generated 98765 looked-up"); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func TestUnmaskedFailureIsHidden(t *testing.T) {
	const annotation = `{"digest": "d", "attempts": 3, "message": "the upgrade failed: hunter2", "log": {"tail": "hunter2"}}`
	r, _ := revisionOf(&metav1.ObjectMeta{Labels: map[string]string{"version": "2"}, Annotations: map[string]string{failureAnnotation: annotation}})
	if f := r.failure; strings.Contains(f.encode(), testkit.Marker) || f.Attempts != 3 {
		t.Errorf("got %+v, want three attempts and no secret", f)
	}
}
