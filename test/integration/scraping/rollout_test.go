//go:build full

package scraping

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Upstream's replicas each scrape every node, so an autoscaler's input depends on the replica that it reaches.
func TestReplicasAgreeThroughARollout(t *testing.T) {
	c := startSharedCluster(t)
	c.grantLease(t)
	for _, k := range c.kubelets {
		numberScrapes(k)
	}
	serving := []*replica{c.startReplica(t, "old-1"), c.startReplica(t, "old-2")}
	testkit.Eventually(t, "all pods are served", serveAll(time.Time{}, serving...))
	testkit.Eventually(t, "the replicas agree", agree(serving...))

	// As a Deployment does by default, the rollout starts a replica before it stops one.
	for _, name := range []string{"new-1", "new-2"} {
		stopChecking := keepChecking(t, 2, serveAll(time.Time{}, serving...))
		added := c.startReplica(t, name)
		testkit.Eventually(t, name+" is ready", serveAll(time.Time{}, added))
		stopChecking()

		old := serving[0]
		serving = append(serving[1:], added)
		stopChecking = keepChecking(t, 2, serveAll(time.Time{}, serving...))
		testkit.Eventually(t, "the old and the new replicas agree", agree(old, serving[0], added))
		check(t, old.Process.Signal(syscall.SIGTERM))
		check(t, old.Wait())
		testkit.Eventually(t, "all pods are sampled again", serveAll(time.Now(), serving...))
		testkit.Eventually(t, "the remaining replicas agree", agree(serving...))
		stopChecking()
	}
}

// numberScrapes makes a kubelet report another working set in each response. Two replicas then serve the same
// usage only if it is from one scrape.
func numberScrapes(k *kubeletsim.Kubelet) {
	var scrapes atomic.Int64
	usual := strconv.FormatFloat(kubeletsim.ContainerMemory, 'g', -1, 64)
	k.SetFault(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		r.Header.Del("Accept-Encoding")
		k.ServeHTTP(response, r)
		maps.Copy(w.Header(), response.Header())
		numbered := fmt.Sprint(kubeletsim.ContainerMemory + scrapes.Add(1))
		_, _ = io.WriteString(w, strings.ReplaceAll(response.Body.String(), usual, numbered)) // the replica may have exited
	})
}

// agree returns the condition that the replicas have served the same timestamp, window and usage for every pod. A
// scrape can fall between two requests, so each pod has to match in only one of the calls.
func agree(all ...*replica) func() error {
	matched := sets.New[string]()
	return func() error {
		lists := make([]v1beta1.PodMetricsList, len(all))
		for i, r := range all {
			if err := r.get("/apis/metrics.k8s.io/v1beta1/pods", &lists[i]); err != nil {
				return err
			}
		}

		for _, pod := range lists[0].Items {
			if pod.Containers[0].Usage.Memory().Value() == kubeletsim.ContainerMemory {
				return fmt.Errorf("the usage of pod %s does not identify its scrape", pod.Name)
			}
			isSame := func(other v1beta1.PodMetrics) bool {
				other.CreationTimestamp = pod.CreationTimestamp // the time of the request
				return equality.Semantic.DeepEqual(other, pod)
			}
			differs := func(list v1beta1.PodMetricsList) bool { return !slices.ContainsFunc(list.Items, isSame) }
			if !slices.ContainsFunc(lists, differs) {
				matched.Insert(pod.Name)
			}
		}
		if len(matched) < sharedNodes {
			return fmt.Errorf("%d of %d pods have had the same usage on all replicas", len(matched), sharedNodes)
		}
		return nil
	}
}
