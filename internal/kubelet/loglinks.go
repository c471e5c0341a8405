package kubelet

import (
	"context"
	"errors"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
)

// LinkExistingLogs creates the links in Config.LogLinks for the containers that a kubelet without that
// setting started.
func (k *Kubelet) LinkExistingLogs(ctx context.Context) error {
	dirs := poddir.New(k.env.Dir, k.env.LogDir).WithLinks(k.env.LogLinks)
	pods, err := k.env.runtime.client.Pods(ctx)
	errs := []error{err}
	for _, pod := range pods {
		status, err := k.env.runtime.client.Inspect(ctx, pod.UID)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		spec := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}}
		// The newest container is linked last, so that it wins if the truncated names of links collide.
		for _, c := range slices.Backward(status.Containers) {
			errs = append(errs, dirs.LinkLog(spec, c.Name, c.ID, c.LogPath))
		}
	}
	return errors.Join(errs...)
}
