package syncloop

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// decide resolves the undecided admissions.
func (w *world) decide(rejections map[string]string) {
	w.mu.Lock()
	w.rejections = rejections
	w.mu.Unlock()
	w.decided <- struct{}{}
}

// TestAdmissionWaits checks that a pod starts only once its admission is decided, whatever updates
// arrive meanwhile, and that a pod that must terminate does not wait.
func TestAdmissionWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.rejections = map[string]string{"good": "waits", "bad": "waits", "ending": "waits", "gone": "waits"}
		pods := []*v1.Pod{pod("g", "good"), pod("b", "bad"), pod("e", "ending"), pod("x", "gone")}
		w.Deliver(t.Context(), "api", pods)
		w.wantDone("observe g", "observe b", "observe e", "observe x")
		time.Sleep(10 * time.Second) // housekeeping must not treat the waiting pod as missing
		w.wantDone()

		edited, terminating := pod("g", "good"), pod("e", "ending")
		edited.ResourceVersion, edited.Labels = "2", map[string]string{"edited": "yes"}
		terminating.ResourceVersion, terminating.DeletionTimestamp = "3", &metav1.Time{Time: time.Now()}
		w.Deliver(t.Context(), "api", []*v1.Pod{edited, pods[1], terminating})
		w.wantDone("remove x", "observe g", "observe e", "create e")

		w.decide(map[string]string{"bad": "waits"})
		w.wantDone("create g")
		w.decide(map[string]string{"bad": "NoDevices"})
		w.wantDone("reject b NoDevices", "kill b")
	})
}

func TestResizeStartsNoWaitingPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := critical(t)
		w.wantDone(ended...)
		w.mu.Lock()
		w.rejections["db"] = "victims"
		w.mu.Unlock()
		waiting := func(version, memory string) []*v1.Pod {
			return []*v1.Pod{sized(version, memory, func(p *v1.Pod) { p.UID = "w" })}
		}
		w.Deliver(t.Context(), "api", waiting("1", "64Mi"))
		synctest.Wait()
		w.mu.Lock()
		w.rejections, w.log = nil, nil
		w.mu.Unlock()
		w.Deliver(t.Context(), "api", waiting("2", "1Gi"))
		w.wantDone("observe w")
	})
}
