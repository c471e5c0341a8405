package localapi

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

func TestReadersOfHeartbeats(t *testing.T) {
	h := Heartbeats{Lease: notify.NewReaders(time.Second), Node: notify.NewReaders(time.Second)}
	const coordination = "coordination.k8s.io"
	for name, tc := range map[string]struct {
		info request.RequestInfo
		want *notify.Readers
	}{
		"the Node":            {request.RequestInfo{Verb: "get", Resource: "nodes", Name: "n"}, h.Node},
		"all nodes":           {request.RequestInfo{Verb: "watch", Resource: "nodes"}, h.Node},
		"another node":        {request.RequestInfo{Verb: "get", Resource: "nodes", Name: "other"}, nil},
		"the kubelet's API":   {request.RequestInfo{Verb: "get", Resource: "nodes", Name: "n", Subresource: "proxy"}, nil},
		"the node's metrics":  {request.RequestInfo{Verb: "list", APIGroup: "metrics.k8s.io", Resource: "nodes"}, nil},
		"a write":             {request.RequestInfo{Verb: "patch", Resource: "nodes", Name: "n"}, nil},
		"the Lease":           {request.RequestInfo{Verb: "get", APIGroup: coordination, Resource: "leases", Namespace: "kube-node-lease", Name: "n"}, h.Lease},
		"all Leases":          {request.RequestInfo{Verb: "list", APIGroup: coordination, Resource: "leases"}, h.Lease},
		"an operator's Lease": {request.RequestInfo{Verb: "get", APIGroup: coordination, Resource: "leases", Namespace: "default", Name: "n"}, nil},
	} {
		if got := h.readersOf(&tc.info, "n"); got != tc.want {
			t.Errorf("%s: got the readers %p, want %p", name, got, tc.want)
		}
	}
}

func TestOnlyOtherProcessesReadHeartbeats(t *testing.T) {
	s := start(t, nil)
	readers := s.Heartbeats().Lease
	watchLeases := func(config *rest.Config) {
		t.Helper()
		w, err := kubernetes.NewForConfigOrDie(config).CoordinationV1().Leases(corev1.NamespaceNodeLease).Watch(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Stop)
	}

	loopback := s.api.Load().loopback
	watchLeases(s.AdminConfig())
	watchLeases(loopback)
	watchLeases(s.components.clientConfig(loopback, "test", "system:kube-controller-manager"))
	if !readers.Skip() {
		t.Fatal("a watch of the server's own process needs renewals")
	}

	kubeconfig, err := s.AdminKubeconfig()
	if err != nil {
		t.Fatal(err)
	}
	external, err := clientcmd.RESTConfigFromKubeConfig(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	renewed := make(chan struct{})
	go func() {
		select {
		case <-readers.Waiting():
			close(renewed)
			readers.Updated()
		case <-t.Context().Done():
		}
	}()
	watchLeases(external)
	select {
	case <-renewed:
	default:
		t.Error("the watch began without the skipped renewal")
	}
	if readers.Skip() {
		t.Error("a renewal was skipped during the watch of another process")
	}
}
