package handover

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCheckPodVolumes(t *testing.T) {
	pod := func(name, source string) string {
		return fmt.Sprintf(`{"metadata": {"namespace": "ns", "name": %q, "uid": "uid"}, "spec": {
			"containers": [{"volumeMounts": [{"name": "v"}]}], "volumes": [{"name": "v", %s}, {"name": "unused", "hostPath": {"path": "data"}}]}}`, name, source)
	}
	pods := []string{
		pod("absolute", `"hostPath": {"path": "/data"}`),
		pod("relative", `"hostPath": {"path": "data"}`),
		pod("claim", `"persistentVolumeClaim": {"claimName": "c"}`),
		pod("writer", `"persistentVolumeClaim": {"claimName": "share"}`),
		pod("reader", `"persistentVolumeClaim": {"claimName": "share", "readOnly": true}`),
	}
	responses := map[string]string{
		"/api/v1/pods": `{"apiVersion": "v1", "kind": "PodList", "items": [` + strings.Join(pods, ",") + `]}`,
		"/api/v1/namespaces/ns/persistentvolumeclaims/c": `{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"volumeName": "pv"}}`,
		"/api/v1/persistentvolumes/pv":                   `{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv"}, "spec": {"local": {"path": "disk"}}}`,

		"/api/v1/namespaces/ns/persistentvolumeclaims/share": `{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": {"volumeName": "nfs"}}`,
		"/api/v1/persistentvolumes/nfs":                      `{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "nfs"}, "spec": {"nfs": {"readOnly": true}}}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, responses[r.URL.Path])
	}))
	t.Cleanup(server.Close)
	client, err := kubeapi.New(&rest.Config{Host: server.URL})
	testkit.Must(t, err)

	got, err := CheckPods(t.Context(), client, "n")
	want := []string{
		`pod ns/relative is not supported: spec.volumes[0] (v): hostPath.path "data" is relative`,
		`pod ns/claim is not supported: PersistentVolume pv: spec.local.path "disk" is relative`,
		`pod ns/writer is not supported: Holdfast mounts PersistentVolume nfs read-only`,
	}
	if err != nil || !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
