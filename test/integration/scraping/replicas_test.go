//go:build full

package scraping

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A sharedCluster is a control plane and its simulated nodes, for several replicas.
type sharedCluster struct {
	*controlplane.Test
	kubelets           []*kubeletsim.Kubelet
	kubeconfig, caFile string
}

// startSharedCluster returns a cluster in which the replicas have the permissions of upstream's role.
func startSharedCluster(t *testing.T) sharedCluster {
	testenv.Need(t, "controlplane")
	c, ca := controlplane.Start(t, controlplane.Config{}), kubeletsim.NewAuthority()
	var kubelets []*kubeletsim.Kubelet
	for i := range sharedNodes {
		kubelets = append(kubelets, startKubelet(t, ca, fmt.Sprint("node-", i)))
		addNode(t, c, kubelets[i].Node())
	}
	c.Kill(controlplane.Scheduler, controlplane.ControllerManager) // the nodes send no heartbeats
	grant(t, c, "upstream", rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"nodes", "pods"}, Verbs: []string{"get", "list", "watch"}})
	kubeconfig, err := c.Client(user, user)
	check(t, err)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	check(t, os.WriteFile(caFile, ca.PEM(), 0o600))
	return sharedCluster{c, kubelets, kubeconfig, caFile}
}

func (c sharedCluster) grantLease(t *testing.T) {
	grant(t, c.Test, "lease", rbacv1.PolicyRule{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{user}, Verbs: []string{"create", "patch"}})
}

func (c sharedCluster) startReplica(t *testing.T, name string) *replica {
	return startReplica(t, name, c.kubeconfig, c.caFile)
}

func TestThreeReplicas(t *testing.T) {
	c := startSharedCluster(t)
	connections := func(want int) func() error {
		return func() error {
			for i, k := range c.kubelets {
				if _, open := k.Connections(); open != want {
					return fmt.Errorf("node-%d has %d connections, want %d", i, open, want)
				}
			}
			return nil
		}
	}
	one, two, three := c.startReplica(t, "one"), c.startReplica(t, "two"), c.startReplica(t, "three")

	t.Log("under upstream's RBAC each scrapes everything, and names the missing rule")
	testkit.Eventually(t, "all pods are served", serveAll(time.Time{}, one, two, three))
	testkit.Eventually(t, "the expected connections", connections(3))
	testkit.Eventually(t, "the missing rule is logged", func() error {
		const rule = "resources: [leases], resourceNames: [metrics-server], verbs: [create, patch]"
		// After a different failure, such as a timeout, the rejection is logged again.
		log := one.log()
		named := strings.Count(log, rule)
		if others := strings.Count(log, "cannot discover other replicas") - named; named == 0 || named > 1+others {
			return fmt.Errorf("want %q once in the log", rule)
		}
		return nil
	})
	stopLoad := keepChecking(t, 10, serveAll(time.Time{}, one, two))

	t.Log("with that rule they share the nodes, and each serves all")
	c.grantLease(t)
	testkit.Eventually(t, "the nodes are sharded", share(one, two, three))
	testkit.Eventually(t, "the expected connections", connections(1))
	testkit.Eventually(t, "all pods are served", serveAll(time.Now(), one, two, three))

	killed := time.Now()
	check(t, three.Process.Kill())
	testkit.Eventually(t, "the nodes are sharded", share(one, two))
	t.Logf("%s after a kill the others have scraped its nodes, and exchanged the results; the period is %s", time.Since(killed), replicaPeriod)
	testkit.Eventually(t, "all pods are served", serveAll(killed, one, two))

	t.Log("a new replica gets its share")
	four := c.startReplica(t, "four")
	testkit.Eventually(t, "the nodes are sharded", share(one, two, four))
	testkit.Eventually(t, "all pods are served", serveAll(killed, four))

	t.Log("one hangs and comes back, while the API server is gone")
	c.Kill(controlplane.APIServer)
	check(t, four.Process.Signal(syscall.SIGSTOP))
	testkit.Eventually(t, "the nodes are sharded", share(one, two))
	check(t, four.Process.Signal(syscall.SIGCONT))
	testkit.Eventually(t, "the nodes are sharded", share(one, two, four))

	stopLoad()
	check(t, one.Process.Signal(syscall.SIGTERM))
	check(t, one.Wait())
}
