package podstatus

import (
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

func TestRejectionSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := newWorld(t, pod(v1.RestartPolicyAlways, "a"))
		first.running.Store(false)
		first.Observe(first.api.get("web"))
		first.Reject(first.api.get("web"), "OutOfcpu", "no capacity")
		first.wantCalls("patch web Failed: <nil>")
		first.stop()

		rejected := first.api.get("web")
		second := newWorld(t, rejected)
		defer second.stop()
		second.running.Store(false)
		second.terminating.Store(true)
		second.Observe(second.api.get("web"))
		second.Report(rejected, seen("-"), nil)
		second.SetTerminated(rejected)
		second.wantCalls()
		if diff := cmp.Diff(second.api.get("web").Status, rejected.Status); diff != "" {
			t.Errorf("status (-got +want):\n%s", diff)
		}
	})
}

func TestHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, pod(v1.RestartPolicyAlways, "a"))
		defer w.stop()
		w.running.Store(false)
		w.Observe(w.api.get("web"))
		w.Block(w.api.get("web"), "UnsupportedField", "spec.resourceClaims")
		synctest.Wait()
		if s := w.api.get("web").Status; s.Phase != v1.PodPending || s.Reason != "UnsupportedField" || s.Message != "spec.resourceClaims" {
			t.Errorf("got %s, %q, %q", s.Phase, s.Reason, s.Message)
		}
		w.api.setAPI()

		deleted := w.api.get("web").DeepCopy()
		deleted.DeletionTimestamp = pod(v1.RestartPolicyAlways, "a", deleting).DeletionTimestamp
		deleted = w.api.put(deleted)
		w.Observe(deleted)
		w.SetTerminated(deleted)
		w.wantCalls("patch web Failed: <nil>", "delete web: <nil>")
	})
}

func TestContainerIDScheme(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		status := seen("a:running")
		status.Runtime = "cri-o"
		if got := w.Report(pod(v1.RestartPolicyAlways, "a"), status, nil).ContainerStatuses[0].ContainerID; got != "cri-o://a-0" {
			t.Errorf("got %q", got)
		}
	})
}
