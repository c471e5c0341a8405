package writers

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// A workload's name comes from an owner reference, in which the API accepts any text.
func TestWorkloadNameIsNoCommand(t *testing.T) {
	key := workload.Key{Kind: "Deployment", Namespace: "team", Name: `a; run "touch /marker"`}
	old := podFacts{Writer: succession.Writer{Workload: key}}
	var data poddata.Location
	for _, wait := range []*succession.Wait{
		waitForRemoval(old, data),
		waitForHandover(old, data),
		waitAsCopy(key, key, data),
		waitForUnmanagedCopy(key, data),
	} {
		if hint := string(wait.Hint); strings.Contains(hint, `"touch`) || !strings.Contains(hint, `'touch /marker'`) {
			t.Errorf("got %s, want the name without double quotes", hint)
		}
	}
}
