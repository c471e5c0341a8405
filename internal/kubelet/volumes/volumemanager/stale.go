package volumemanager

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// staleEventInterval is how often the event about an unchanged cause is repeated, so that it does not expire.
const staleEventInterval = 10 * time.Minute

// reportStale emits an event for each volume of a mounted pod that an attempt could not update. The errors of
// a pod that is not mounted yet are left to the caller of WaitForMount.
func (m *Manager) reportStale(st *podState, steps []step) {
	causes := staleCauses(steps)
	m.mu.Lock()
	defer m.mu.Unlock()
	isReported := slices.Equal(causes, st.stale) && time.Since(st.staleReported) < staleEventInterval
	if isReported || st.phase() != phaseMounted {
		return
	}

	st.stale = causes
	st.staleReported = time.Now()
	for _, cause := range causes {
		m.cfg.Log.Warn("cannot update volume; keeping its content", "pod", st.name.String(), "podUID", st.uid, "err", cause)
		m.cfg.Events.Eventf(podvolumes.PodReference(st.name, st.uid), v1.EventTypeWarning, reason.FailedMount, "%s%s", cause, reason.KeptContent)
	}
}

// staleCauses returns why steps did not update their volumes. It omits an outage of the API, which affects
// every pod and is reported once for the node.
func staleCauses(steps []step) []string {
	const format = "MountVolume.SetUp failed for volume %q : %v"
	var causes []string
	for _, s := range steps {
		switch {
		case s.op == setUp && s.err != nil:
			causes = append(causes, fmt.Sprintf(format, s.name, s.err))
		case s.op == retain:
			for _, w := range podvolumes.Waiting(s.err) {
				if w.IsMissing() {
					causes = append(causes, fmt.Sprintf(format, s.name, w.Ref.String()+": "+w.Why()))
				}
			}
		}
	}
	return causes
}
