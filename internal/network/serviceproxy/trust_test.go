package serviceproxy

import (
	"fmt"
	"testing"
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
