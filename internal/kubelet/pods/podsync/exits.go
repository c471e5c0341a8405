package podsync

import (
	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// newExitCounter creates the counter of failed exits and registers it with to, unless it is nil. Each cause starts
// at 0, so that its first exit is an increase.
func newExitCounter(to prometheus.Registerer) *prometheus.CounterVec {
	exits := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_container_failed_exits_total",
		Help: "Number of failed exits of containers, by cause.",
	}, []string{"cause"})
	for _, cause := range journal.Failures() {
		exits.WithLabelValues(string(cause))
	}
	if to != nil {
		to.MustRegister(exits)
	}
	return exits
}

// observeExits passes a status to the journal, and reports each new failed exit in an event and in the counter.
func (s *Syncer) observeExits(pod *v1.Pod, status *observed.Status) {
	for _, exit := range s.cfg.Journal.Observe(pod, status) {
		s.events.container(pod, exit.Container, v1.EventTypeWarning, reason.ContainerFailed, exit.Message())
		s.failedExits.WithLabelValues(string(exit.EndedBy)).Inc()
	}
}
