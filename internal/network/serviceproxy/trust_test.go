package serviceproxy

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestNameOfAServiceDoesNotDetermineItsChain(t *testing.T) {
	first := testNetwork.portChain(&servicePort{name: "ns/web", uid: "1"}, "internal")
	second := testNetwork.portChain(&servicePort{name: "ns/web", uid: "2"}, "internal")
	if first == second {
		t.Errorf("got the chain %v for both UIDs", first)
	}
}

func TestLargeSelectorIsNotRecordedWithEachPort(t *testing.T) {
	for labels, want := range map[int]int{10: 10, 1000: 0} {
		port := &servicePort{selector: map[string]string{}}
		for i := range labels {
			port.selector[fmt.Sprint("app.kubernetes.io/label-", i)] = "value"
		}
		if got := len(testNetwork.request(port, exposure{}).Labels); got != want {
			t.Errorf("a selector of %d labels: got %d in the request, want %d", labels, got, want)
		}
	}
}

func TestRequestedAddressesAreBounded(t *testing.T) {
	var service v1.Service
	service.Annotations = map[string]string{"metallb.io/loadBalancerIPs": strings.Repeat("192.0.2.1,", 1000)}

	p := testNetwork.parsePin(&service)
	if len(p.addresses) != maxRequested || len(p.unusable) != 1 {
		t.Errorf("got %d addresses and %d unusable entries, want %d and 1", len(p.addresses), len(p.unusable), maxRequested)
	}
}
