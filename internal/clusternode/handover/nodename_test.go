package handover

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
)

func TestCheckPodsNeedsTheNode(t *testing.T) {
	api := http.NewServeMux()
	for path, kind := range map[string]string{"/api/v1/pods": "PodList", "/api/v1/nodes/idle": "Node"} {
		api.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"apiVersion":"v1","kind":"`+kind+`"}`)
		})
	}
	server := httptest.NewServer(api)
	defer server.Close()
	client, err := kubeapi.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := CheckPods(t.Context(), client, "idle"); err != nil {
		t.Errorf("a node without pods: %v", err)
	}
	if _, err := CheckPods(t.Context(), client, "typo"); err == nil {
		t.Error("a node that does not exist passes the check")
	}
}
