//go:build full

package e2e

import (
	"encoding/json"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestIdleNode checks that a node without clients writes nothing to its store, and that the first
// client cannot tell.
func TestIdleNode(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	revision := func() string {
		var list metav1.List
		if err := json.Unmarshal([]byte(n.kubectl("get", "--raw", "/api/v1/namespaces")), &list); err != nil {
			t.Fatal(err)
		}
		return list.ResourceVersion
	}

	// The period is longer than that of the Lease. The first may include the end of the start.
	const period, attempts = 70 * time.Second, 3
	var quietSince time.Time
	for attempt := 1; ; attempt++ {
		before := revision()
		quietSince = time.Now()
		time.Sleep(period)
		after := revision()
		if after == before {
			break
		}
		if attempt == attempts {
			t.Fatalf("the store's revision went from %s to %s while the node was idle", before, after)
		}
	}

	for what, query := range map[string][]string{
		"the Lease was renewed": {"get", "leases", "-n", "kube-node-lease", "-o", "jsonpath={.items[0].spec.renewTime}"},
		"the node was sampled":  {"get", "nodes.metrics.k8s.io", "-o", "jsonpath={.items[0].timestamp}"},
	} {
		at, err := time.Parse(time.RFC3339Nano, n.kubectl(query...))
		if err != nil {
			t.Fatal(err)
		}
		if at.Before(quietSince.Add(period / 2)) {
			t.Errorf("%s at %v, and the node was idle from %v", what, at, quietSince)
		}
	}
}
