//go:build full

package metricsserver

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestCollectsForReaders checks that metrics.k8s.io needs only running pods, and that the very first
// request for anything else is answered in full.
func TestCollectsForReaders(t *testing.T) {
	t.Parallel()
	c := &cluster{Test: controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.ControllerManager: {"--controllers=*,-node-lifecycle-controller"},
	}})}
	c.client = c.Admin()
	admin, err := c.Config(c.Kubeconfig())
	testkit.Must(t, err)

	ca := kubeletsim.NewAuthority()
	web := simulated("web")
	web.Claim = "uploads"
	_, err = c.client.CoreV1().Nodes().Create(t.Context(), startKubelet(t, ca, "n1", web).Node(), metav1.CreateOptions{})
	testkit.Must(t, err)
	c.runPod(t, "n1", web)
	_, err = c.client.CoreV1().Pods("default").Create(t.Context(), podOn("n1", simulated("starting")), metav1.CreateOptions{})
	testkit.Must(t, err)

	for _, metadataOnly := range []bool{false, true} {
		for path, want := range map[string]string{
			v1alpha1.Path + "/podusages":                       `"name":"starting"`,
			v1alpha1.Path + "/volumemetrics":                   `"name":"uploads"`,
			metricsV1 + "/pods?fieldSelector=spec.nodeName=n1": `"name":"web"`,
			"/metrics/storage":                                 `persistentvolumeclaim="uploads"`,
		} {
			t.Run(fmt.Sprintf("metadata only %v, %s", metadataOnly, path), func(t *testing.T) {
				var last atomic.Pointer[http.Request]
				api := rest.CopyConfig(admin)
				api.Wrap(func(next http.RoundTripper) http.RoundTripper {
					return transport(func(r *http.Request) (*http.Response, error) {
						if r.URL.Path == "/api/v1/pods" {
							last.Store(r)
						}
						return next.RoundTrip(r)
					})
				})
				cfg := testConfig(t, api, ca)
				cfg.Kubelets.REST, cfg.PodMetadataOnly = &rest.Config{}, metadataOnly
				server := direct(startServer(t, cfg), admin)

				awaitText(t, page(server, "/readyz"), "200 OK")
				awaitText(t, page(server, metricsV1+"/pods?labelSelector=app=web"), `"name":"web"`, `"name":"proxy"`)
				query, accept := last.Load().URL.Query(), last.Load().Header.Get("Accept")
				if query.Get("fieldSelector") != runningPods || strings.Contains(accept, "PartialObjectMetadata") != metadataOnly {
					t.Errorf("pods are watched with %v, as %s", query, accept)
				}
				if got := page(server, path)(); !strings.Contains(got, want) {
					t.Errorf("the first response lacks %s:\n%s", want, got)
				}
			})
		}
	}
}
