package syncloop

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// PodByUID returns the desired pod with that UID and its latest status.
func (l *Loop) PodByUID(uid types.UID) (*v1.Pod, bool) {
	l.mu.Lock()
	pods := l.mu.pods
	l.mu.Unlock()
	for _, p := range pods {
		if p.UID == uid {
			return l.withStatus(p), true
		}
	}
	return nil, false
}
