package portregistry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// port is an SCTP port, for which the sockets of the test's host do not count.
var port = v1.ContainerPort{Protocol: v1.ProtocolSCTP, ContainerPort: 80, HostPort: 80}

func onAddress(address string) v1.ContainerPort {
	p := port
	p.HostIP = address
	return p
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "ns", Name: name, Labels: map[string]string{"app": name}}
}

func podSpec(ports ...v1.ContainerPort) v1.PodSpec {
	return v1.PodSpec{Containers: []v1.Container{{Ports: ports}}}
}

func statefulSet(name string, replicas int32, ports ...v1.ContainerPort) *appsv1.StatefulSet {
	return &appsv1.StatefulSet{ObjectMeta: meta(name), Spec: appsv1.StatefulSetSpec{Replicas: &replicas, Template: v1.PodTemplateSpec{Spec: podSpec(ports...)}}}
}

// podOf returns a pod of a StatefulSet.
func podOf(name string, ports ...v1.ContainerPort) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: meta(name), Spec: podSpec(ports...)}
	pod.Name += "-0"
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: name, Controller: new(true)}}
	return pod
}

func newRegistry(file string, objects ...runtime.Object) (*Registry, *fake.Clientset) {
	client := fake.NewClientset(objects...)
	return New(Config{File: file, Client: client, Log: slog.New(slog.DiscardHandler)}), client
}

// holderAgainst returns the holder that keeps a pod out, or "" if the pod is admitted.
func holderAgainst(t *testing.T, r *Registry, pod *v1.Pod) string {
	t.Helper()
	err := r.Admit(t.Context(), pod)
	var conflict hostport.Conflict
	if err != nil && !errors.As(err, &conflict) {
		t.Fatal(err)
	}
	return conflict.Holder.Name + conflict.Process
}

func TestPortStaysWhileItsHolderRequestsIt(t *testing.T) {
	reserved := []hostport.Reservation{{Application: "shop", Requests: requestsOf(podOf("old", port))}}
	for name, tc := range map[string]struct {
		objects      []runtime.Object
		reservations [][]hostport.Reservation
		want         string
	}{
		"between two pods":          {objects: []runtime.Object{statefulSet("old", 1, port)}, want: "old"},
		"scaled to zero":            {objects: []runtime.Object{statefulSet("old", 0, port)}},
		"edited":                    {objects: []runtime.Object{statefulSet("old", 1)}},
		"deleted":                   {},
		"stopped":                   {reservations: [][]hostport.Reservation{reserved}, want: "old"},
		"its chart is not read yet": {reservations: [][]hostport.Reservation{reserved, {{Application: "shop", Partial: true}}}, want: "old"},
		"its files have changed":    {reservations: [][]hostport.Reservation{reserved, {{Application: "shop"}}}},
		"its files are gone":        {reservations: [][]hostport.Reservation{reserved, nil}},
		"renamed": {
			reservations: [][]hostport.Reservation{reserved, {{Application: "shop", Requests: requestsOf(podOf("renamed", port))}}},
			want:         "renamed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := newRegistry("", tc.objects...)
			testkit.Must(t, r.Admit(t.Context(), podOf("old", port)))
			for _, reservations := range tc.reservations {
				r.Reserve(reservations)
			}
			if got := holderAgainst(t, r, podOf("new", port)); got != tc.want {
				t.Errorf("got the holder %q, want %q", got, tc.want)
			}
		})
	}
}

func TestPodAgainstService(t *testing.T) {
	hostNetwork := podOf("new", port)
	hostNetwork.Spec.HostNetwork = true
	for name, tc := range map[string]struct {
		address  string
		borrowed bool
		pod      *v1.Pod
		want     string
	}{
		"all addresses":               {address: "0.0.0.0", pod: podOf("new", port), want: "web"},
		"one of them":                 {address: "0.0.0.0", pod: podOf("new", onAddress("127.0.0.1")), want: "web"},
		"another family":              {address: "0.0.0.0", pod: podOf("new", onAddress("::"))},
		"another address":             {address: "192.0.2.1", pod: podOf("new", onAddress("127.0.0.1"))},
		"the Service's own pod":       {address: "0.0.0.0", pod: podOf("web", port)},
		"the host network":            {address: "0.0.0.0", pod: hostNetwork, want: "web"},
		"the host network came first": {address: "0.0.0.0", borrowed: true, pod: hostNetwork},
	} {
		t.Run(name, func(t *testing.T) {
			r, _ := newRegistry("")
			request := hostport.Request{
				Port:  hostport.Port{Protocol: port.Protocol, Number: port.HostPort, Addr: netip.MustParseAddr(tc.address)},
				Owner: health.Object{Kind: "Service", Namespace: "ns", Name: "web"}, Labels: meta("web").Labels,
			}
			r.Update(func([]Hold) []Hold { return []Hold{{Request: request, Application: "web", Borrowed: tc.borrowed}} })
			if got := holderAgainst(t, r, tc.pod); got != tc.want {
				t.Errorf("got the holder %q, want %q", got, tc.want)
			}
		})
	}
}

func TestPodAgainstProcess(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, listener.Close()) })
	tcp := v1.ContainerPort{HostPort: int32(listener.Addr().(*net.TCPAddr).Port), HostIP: "127.0.0.1"}

	r, _ := newRegistry("")
	if got, want := holderAgainst(t, r, podOf("web", tcp)), fmt.Sprintf("(process %d)", os.Getpid()); !strings.HasSuffix(got, want) {
		t.Errorf("on the process's address: got the holder %q, want %q", got, want)
	}
	tcp.HostIP = ""
	if got := holderAgainst(t, r, podOf("web", tcp)); got != "" {
		t.Errorf("a process on loopback blocks all addresses: %s", got)
	}
	tcp.HostIP = "127.0.0.1"
	if got := holderAgainst(t, r, podOf("web", tcp)); got != "" {
		t.Errorf("the holder loses its port to %s", got)
	}
}

func TestPodGetsAllPortsOrNone(t *testing.T) {
	other := v1.ContainerPort{Protocol: port.Protocol, HostPort: 81}
	r, _ := newRegistry("", statefulSet("old", 1, port), statefulSet("both", 1, other, port))
	testkit.Must(t, r.Admit(t.Context(), podOf("old", port)))
	if got := holderAgainst(t, r, podOf("both", other, port)) + "," + holderAgainst(t, r, podOf("new", other)); got != "old," {
		t.Errorf("got the holders %q, want only the first pod to wait", got)
	}
}

func TestRunningPodIsAdopted(t *testing.T) {
	running := podOf("old", port)
	running.Status.Phase = v1.PodRunning
	r, _ := newRegistry("", statefulSet("old", 1, port), running)
	if got := holderAgainst(t, r, podOf("new", port)); got != "old" {
		t.Errorf("got the holder %q, want the running pod's workload", got)
	}
}

func TestHoldsOutlastTheProcessAndTheAPI(t *testing.T) {
	file := filepath.Join(t.TempDir(), "host-ports.json")
	stopped, cancel := context.WithCancel(t.Context())
	cancel()
	r, _ := newRegistry(file, statefulSet("old", 1, port))
	testkit.Must(t, r.Run(stopped))
	if _, err := os.Stat(file); err == nil {
		t.Error("a node without host ports has written the file")
	}
	testkit.Must(t, r.Admit(t.Context(), podOf("old", port)))
	testkit.Must(t, r.Run(stopped))

	r, client := newRegistry(file)
	client.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("unavailable") })
	if got := holderAgainst(t, r, podOf("new", port)); got != "old" {
		t.Errorf("got the holder %q, want the saved one", got)
	}
	client.ClearActions()
	testkit.Must(t, r.Admit(t.Context(), podOf("old", port)))
	if got := client.Actions(); len(got) > 0 {
		t.Errorf("the holder's pod needs the API: %v", got)
	}
}

func TestServiceOfAHeldEditBorrowsThePort(t *testing.T) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	testkit.Must(t, err)
	address := netip.MustParseAddrPort(listener.Addr().String())
	request := hostport.Request{
		Port:  hostport.Port{Protocol: v1.ProtocolTCP, Number: int32(address.Port()), Addr: address.Addr()},
		Owner: health.Object{Kind: "Service", Namespace: "ns", Name: "web"},
	}
	r, _ := newRegistry(filepath.Join(t.TempDir(), "ports.json"))
	if found, err := r.Conflicts(t.Context(), []hostport.Request{request}); len(found) != 1 || found[0].Closed {
		t.Fatalf("got %v, %v, want a conflict with the listener", found, err)
	}

	testkit.Must(t, listener.Close())
	r.observations[0].at = time.Now().Add(time.Hour)
	if found, err := r.Conflicts(t.Context(), []hostport.Request{request}); len(found) != 1 || !found[0].Closed {
		t.Errorf("during a restart: got %v, %v, want a conflict with a closed port", found, err)
	}
	r.observations[0].at = time.Now().Add(-restartTime)
	if found, err := r.Conflicts(t.Context(), []hostport.Request{request}); len(found) != 0 {
		t.Errorf("later: got %v, %v, want no conflict", found, err)
	}

	r.Update(func([]Hold) []Hold { return []Hold{{Request: request}} })
	if holds := r.snapshot(); !holds[0].Borrowed {
		t.Errorf("got %+v, want a borrowed port", holds)
	}
}
