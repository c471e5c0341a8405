package serviceproxy

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

// The remedy for a loopback address must not publish the port.
func TestRemedyForUnusableAddress(t *testing.T) {
	for address, want := range map[string]string{"127.0.0.1": "hostIP", "::1": "hostIP", "224.0.0.1": "all addresses"} {
		service := &v1.Service{Spec: v1.ServiceSpec{Type: v1.ServiceTypeLoadBalancer, LoadBalancerIP: address}}
		if got := (Config{}).loadBalancerProblems(service); len(got) != 1 || !strings.Contains(string(got[0].Hint), want) {
			t.Errorf("%s: got %#v, want a remedy with %q", address, got, want)
		}
	}
}
