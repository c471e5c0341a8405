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

func TestLargeSelectorIsRecorded(t *testing.T) {
	const labels = 100
	port := &servicePort{selector: map[string]string{}}
	for i := range labels {
		port.selector[fmt.Sprint("app.kubernetes.io/label-", i)] = "value"
	}
	if got := len(testNetwork.request(port, exposure{}).Labels); got != labels {
		t.Errorf("got %d labels in the request, want %d", got, labels)
	}
}
