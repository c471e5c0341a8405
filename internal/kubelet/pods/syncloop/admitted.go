package syncloop

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// Admitted returns the API pods that this node has admitted, with their latest status, and whether
// the API source has delivered its full set since startup. The checkpoint stores these pods so that
// they can restart without the API server.
func (l *Loop) Admitted() (pods []*v1.Pod, seen bool) {
	l.mu.Lock()
	all := l.mu.pods
	rejected := l.mu.rejected
	seen = l.mu.seen
	l.mu.Unlock()
	for _, p := range all {
		if _, ok := rejected[p.UID]; !ok && !staticpod.IsStatic(p) {
			pods = append(pods, l.withStatus(p))
		}
	}
	return pods, seen
}
