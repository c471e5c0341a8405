package top

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

func TestScrapesExplainsAnUnavailableAPI(t *testing.T) {
	for _, test := range []struct {
		code                int
		reason, probe, want string
	}{
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "bad status from https://10.0.0.1:10250/apis/metrics.k8s.io/v1beta1: 401", "--proxy-client-cert-file"},
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "dial tcp 10.0.0.1:401: i/o timeout", "cannot reach it (dial tcp 10.0.0.1:401: i/o timeout)"},
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "failing or missing response from https://10.0.0.1:10250: Address is not allowed", "hostNetwork.enabled"},
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "timed out waiting for https://10.0.0.1:10250", "the API server cannot reach it"},
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "tls: failed to verify certificate: x509: certificate signed by unknown authority", "caBundle"},
		{http.StatusServiceUnavailable, "FailedDiscoveryCheck", "bad status from https://10.0.0.1:10250/apis/metrics.k8s.io/v1beta1: 500", "down or not ready"},
		{http.StatusServiceUnavailable, "MissingEndpoints", "", `"kubectl get pods --namespace metrics"`},
		{http.StatusUnauthorized, "Passed", "", "the server's own words"}, // before the next probe
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if strings.Contains(r.URL.Path, "/apiservices/") {
				fmt.Fprintf(w, `{"spec":{"service":{"namespace":"metrics"}},"status":{"conditions":[{"reason":%q,"message":%q}]}}`, test.reason, test.probe)
				return
			}
			w.WriteHeader(test.code)
			fmt.Fprintf(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","code":%d,"message":"the server's own words"}`, test.code)
		}))
		_, err := New(corev1.NewForConfigOrDie(&rest.Config{Host: server.URL})).Scrapes(t.Context(), "")
		if server.Close(); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("got %v, want %q in it", err, test.want)
		}
	}
}
