package podadmit

import (
	"maps"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// recheckPeriod is the minimum time between two refreshes of the Node for one pod.
const recheckPeriod = time.Minute

// RecheckStaleNode returns a Handler that postpones next's rejection of a pod for the Node's
// labels, taints or extended resources until the Node has been read again. The kubelet only polls
// its Node, so a scheduler may have bound the pod on the basis of a newer version, and a rejection
// is final. Static pods are retried anyway, and do not wait.
//
// refresh starts a read and returns a channel that is closed when the read has ended. The Handler
// must not be called concurrently.
func RecheckStaleNode(refresh func() <-chan struct{}, next Handler) Handler {
	type recheck struct {
		done    <-chan struct{}
		started time.Time
	}
	rechecks := map[types.UID]recheck{}
	return func(pod *v1.Pod, others []*v1.Pod) Decision {
		maps.DeleteFunc(rechecks, func(_ types.UID, r recheck) bool { return time.Since(r.started) > recheckPeriod })
		// Check whether the read has ended before calling next. Otherwise a read could end after next
		// has decided on the old Node, and that decision would count as final.
		r, started := rechecks[pod.UID]
		nodeIsFresh := started && closed(r.done)
		d := next(pod, others)
		rejectedForNodeEdits := len(d.Preempt) == 0 && dependsOnNodeEdits(d.Reason)
		if nodeIsFresh || !rejectedForNodeEdits || staticpod.IsStatic(pod) {
			return d
		}
		if !started {
			r = recheck{refresh(), time.Now()}
			rechecks[pod.UID] = r
			if closed(r.done) {
				return next(pod, others)
			}
		}
		d.Wait = true // the reason is retained, so that a resize is deferred
		return d
	}
}

// dependsOnNodeEdits reports whether a rejection concerns parts of the Node that other clients write.
func dependsOnNodeEdits(why string) bool {
	extendedResource := strings.HasPrefix(why, reason.OutOf) && strings.Contains(why, "/")
	return extendedResource || why == reasonNodeAffinity || why == reasonTaintToleration
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
