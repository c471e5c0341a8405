package portcheck

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// web returns a Service with the ports 80 and 81, and its pods 10.0.0.1 and 10.0.0.2.
func web() *workloads.Objects {
	service := &v1.Service{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: v1.ServiceSpec{Selector: map[string]string{"app": "web"}}}
	slice := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}}
	objects := &workloads.Objects{Services: []*v1.Service{service}, EndpointSlices: []*discoveryv1.EndpointSlice{slice}}
	for i, name := range []string{"a", "b"} {
		service.Spec.Ports = append(service.Spec.Ports, v1.ServicePort{Name: name, Protocol: v1.ProtocolTCP})
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &name, Port: new(int32(80 + i))})

		ip := fmt.Sprint("10.0.0.", i+1)
		ready := v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionTrue, LastTransitionTime: metav1.NewTime(time.Now().Add(-time.Hour))}
		objects.Pods = append(objects.Pods, &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{UID: types.UID(name)},
			Spec:       v1.PodSpec{NodeName: "n1"},
			Status:     v1.PodStatus{PodIPs: []v1.PodIP{{IP: ip}}, Conditions: []v1.PodCondition{ready}},
		})
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{ip}, TargetRef: &v1.ObjectReference{UID: types.UID(name)}})
	}
	return objects
}

// publish replaces the Service by host ports of the first pod.
func publish(o *workloads.Objects) {
	o.Services = nil
	o.Pods[0].Status.PodIP = "10.0.0.1"
	o.Pods[0].Spec.Containers = []v1.Container{{Ports: []v1.ContainerPort{
		{ContainerPort: 79, Protocol: v1.ProtocolTCP},
		{ContainerPort: 80, HostPort: 8080, Protocol: v1.ProtocolTCP},
		{ContainerPort: 81, HostPort: 8081, Protocol: v1.ProtocolTCP},
	}}}
}

func TestRefusals(t *testing.T) {
	for name, tc := range map[string]struct {
		listening string
		change    func(*workloads.Objects)
		want      string
	}{
		"nothing listens":    {want: "80 of all, 81 of all"},
		"one port works":     {listening: "10.0.0.1:80", want: "81"},
		"each has one pod":   {listening: "10.0.0.1:80 10.0.0.2:81"},
		"UDP may work":       {change: func(o *workloads.Objects) { o.Services[0].Spec.Ports[1].Protocol = v1.ProtocolUDP }, want: "80"},
		"host ports":         {change: publish, listening: "10.0.0.1:79", want: "80"},
		"a host port works":  {change: publish, listening: "10.0.0.1:81"},
		"headless":           {change: func(o *workloads.Objects) { o.Services[0].Spec.ClusterIP = v1.ClusterIPNone }},
		"a pod just started": {change: func(o *workloads.Objects) { o.Pods[1].Status.Conditions[0].LastTransitionTime = metav1.Now() }},
		"a foreign address":  {change: func(o *workloads.Objects) { o.EndpointSlices[0].Endpoints[0].Addresses[0] = "192.0.2.1" }},
		"a pod elsewhere":    {change: func(o *workloads.Objects) { o.Pods[0].Spec.NodeName = "n2" }},
	} {
		objects := web()
		if tc.change != nil {
			tc.change(objects)
		}
		c := New(func(_ context.Context, address netip.AddrPort) bool {
			return !slices.Contains(strings.Fields(tc.listening), address.String())
		})
		var got []string
		for _, r := range c.Refusals(t.Context(), objects, "n1") {
			text := fmt.Sprint(r.Port)
			if r.AllPorts {
				text += " of all"
			}
			got = append(got, text)
		}
		if got := strings.Join(got, ", "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestWorkingPortIsTriedOnce(t *testing.T) {
	attempts := 0
	c := New(func(context.Context, netip.AddrPort) bool {
		attempts++
		return false
	})
	objects := web()
	for range 3 {
		c.Refusals(t.Context(), objects, "n1")
	}
	if attempts != 2 {
		t.Errorf("got %d attempts, want one for each port", attempts)
	}
	objects.Pods[0].Status.Conditions[0].LastTransitionTime.Time = time.Now().Add(-2 * startupTime)
	c.Refusals(t.Context(), objects, "n1")
	if attempts != 4 {
		t.Errorf("got %d attempts, want two more after a restart", attempts)
	}
}

func TestRefuses(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	if Refuses(t.Context(), netip.MustParseAddrPort(listener.Addr().String())) {
		t.Error("a listener refuses")
	}
	// A client's port is taken, so no other test can listen on it.
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if !Refuses(t.Context(), netip.MustParseAddrPort(client.LocalAddr().String())) {
		t.Error("a port without a listener does not refuse")
	}
}
