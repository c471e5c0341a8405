package api

import (
	"net/http"
	"strings"
	"testing"
)

func TestAggregatedDiscoveryHasAnETag(t *testing.T) {
	r := newRig(false)
	request := newRequest(t, http.MethodGet, "/apis", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")
	first := r.do(request)
	tag := first.Header().Get("ETag")
	if first.Code != http.StatusOK {
		t.Fatalf("status: got %v, want %v", first.Code, http.StatusOK)
	}
	if len(tag) < 10 {
		t.Fatalf("got the ETag %q, want at least ten characters", tag)
	}
	if first.Header().Get("Vary") != "Accept" {
		t.Fatalf("Vary: got %q, want Accept", first.Header().Get("Vary"))
	}
	for cached, want := range map[string]int{tag: http.StatusNotModified, `"old"`: http.StatusOK} {
		request.Header.Set("If-None-Match", cached)
		if w := newRig(false).do(request); w.Code != want || (w.Body.Len() > 0) != (want == http.StatusOK) {
			t.Errorf("If-None-Match: %s gives %d and %d bytes", cached, w.Code, w.Body.Len())
		}
	}
}

// Argo CD enumerates the resources with the verb watch, the garbage collector those with delete, and Velero
// those with create.
func TestDiscoveryAdvertisesOnlyGetAndList(t *testing.T) {
	for path, accept := range map[string]string{"/apis": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", extended: "", v1: ""} {
		document := string(newRig(false).get(t, path, accept))
		resources := strings.Count(document, `"verbs"`)
		if resources == 0 || strings.Count(document, `"verbs":["get","list"]`) != resources {
			t.Errorf("%s: %s", path, document)
		}
	}
}
