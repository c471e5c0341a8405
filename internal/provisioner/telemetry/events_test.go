package telemetry

import (
	"log/slog"
	"strings"
	"testing"

	"k8s.io/client-go/tools/record"
)

// "kubectl events --for node/NAME" selects by the API version too.
func TestNodeEventHasAPIVersion(t *testing.T) {
	recorder := record.NewFakeRecorder(1)
	recorder.IncludeObject = true
	NewReporter(recorder, "n1", slog.New(slog.DiscardHandler)).NodeWarning("Reason", "message")
	if got, want := <-recorder.Events, "kind=Node,apiVersion=v1"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}
