package rollout

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func loadBalancer(name, port, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, selector: {app: %[1]s}, ports: [{port: %s}], %s}}", name, port, spec)
}

// withHolders returns a Cluster in which documents hold their ports.
func withHolders(holders []manifest.Document) *Cluster {
	c := &Cluster{}
	c.PortConflicts = func(_ context.Context, requests []hostport.Request) (conflicts []hostport.Conflict, _ error) {
		for _, r := range requests {
			for _, holder := range c.PortRequests(holders) {
				if r.Displaces(holder) {
					conflicts = append(conflicts, hostport.Conflict{Request: r, Holder: holder.Owner})
				}
			}
		}
		return conflicts, nil
	}
	return c
}

func TestEditThatLosesTheRaceForAPortFails(t *testing.T) {
	edit := Edit{Before: parse(t, loadBalancer("web", "81", "")), After: parse(t, loadBalancer("web", "80", ""))}
	s := &Snapshot{now: epoch}
	trial, err := withHolders(nil).Begin(t.Context(), edit, nil, s)
	testkit.Must(t, err)

	observe := func(holders ...string) Verdict {
		verdict, err := withHolders(parse(t, holders...)).Observe(t.Context(), trial, s, Progress{})
		testkit.Must(t, err)
		return verdict
	}
	news := loadBalancer("news", "80", "")
	if got := observe(news); got != Pending {
		t.Errorf("got the verdict %v at once, although the holder may be about to release the port", got)
	}
	s.now = s.now.Add(rejectionGrace)
	if got := observe(news); got != Failed || !strings.Contains(trial.Failure.Message, "used by Service default/news") {
		t.Errorf("got the verdict %v and %v, want the conflict", got, trial.Failure)
	}
	if got := observe(); got != Succeeded {
		t.Errorf("got the verdict %v after the port's release", got)
	}
}
