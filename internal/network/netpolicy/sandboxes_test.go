package netpolicy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"testing"

	"google.golang.org/grpc"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestPodsIn(t *testing.T) {
	create := func(created int64, app string, addresses ...string) *sandbox {
		s := &sandbox{PodSandbox: &runtimeapi.PodSandbox{CreatedAt: created, Labels: map[string]string{"app": app}}}
		for _, address := range addresses {
			s.addresses = append(s.addresses, netip.MustParseAddr(address))
		}
		return s
	}
	sandboxes := map[string]*sandbox{
		"a": create(2, "successor", "10.77.0.2", "fd00:77::2"),
		"b": create(1, "stopping", "10.77.0.2"),
		"c": create(3, "original", "10.77.0.3"),
		"d": create(4, "host-network"),
	}
	sandboxes["c"].object = &v1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "relabelled"}}}
	for subnet, want := range map[netip.Prefix]string{
		subnet4: "[{10.77.0.2 successor} {10.77.0.3 relabelled}]",
		subnet6: "[{fd00:77::2 successor}]",
	} {
		var got []string
		for _, p := range podsIn(subnet, sandboxes) {
			got = append(got, fmt.Sprintf("{%s %s}", p.addr, p.labels["app"]))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestOnlySelectedPodsWaitForTheAPI(t *testing.T) {
	// The Enforcer does not run, so the client sends nothing.
	e, err := New(Config{Client: kubernetes.NewForConfigOrDie(&rest.Config{}), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	e.SetManifests([]*networkingv1.NetworkPolicy{parsePolicy(t, "{podSelector: {matchLabels: {app: db}}, policyTypes: [Ingress]}")})
	for _, tc := range []struct {
		namespace, app string
		network        runtimeapi.NamespaceMode
		want           error
	}{
		{"app", "db", runtimeapi.NamespaceMode_POD, errNotListed},
		{"app", "db", runtimeapi.NamespaceMode_NODE, nil},
		{"app", "web", runtimeapi.NamespaceMode_POD, nil},
		{"other", "db", runtimeapi.NamespaceMode_POD, nil},
	} {
		request := &runtimeapi.CreateContainerRequest{SandboxConfig: &runtimeapi.PodSandboxConfig{
			Metadata: &runtimeapi.PodSandboxMetadata{Namespace: tc.namespace},
			Labels:   map[string]string{"app": tc.app},
			Linux: &runtimeapi.LinuxPodSandboxConfig{SecurityContext: &runtimeapi.LinuxSandboxSecurityContext{
				NamespaceOptions: &runtimeapi.NamespaceOption{Network: tc.network},
			}},
		}}
		created := false
		err := e.Intercept(t.Context(), "", request, nil, nil, func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			created = true
			return nil
		})
		if !errors.Is(err, tc.want) || created != (tc.want == nil) {
			t.Errorf("%+v: got %v, created %t", tc, err, created)
		}
	}
}
