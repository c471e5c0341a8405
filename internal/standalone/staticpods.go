package standalone

import (
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

// staticPods returns the pods in the manifest directory, repository and URL. They must not be modified.
func (s *sources) staticPods() (pods []*corev1.Pod) {
	docs := s.dir.State().Documents
	if s.url != nil {
		docs = slices.Concat(docs, s.url.State().Documents)
	}
	for _, d := range docs {
		if pod, ok := d.Object.(*corev1.Pod); ok {
			pods = append(pods, pod)
		}
	}
	return pods
}

// staticHostVolumes returns the hostPath volumes of staticPods.
func (s *sources) staticHostVolumes() (volumes []hostvolume.Volume) {
	for _, pod := range s.staticPods() {
		volumes = append(volumes, hostvolume.Of(pod.Annotations, pod.Spec)...)
	}
	return volumes
}

// staticHostVolumes serves [control.Client.StaticHostVolumes].
func (a *agent) staticHostVolumes() ([]hostvolume.Volume, error) {
	n, err := a.readyNode()
	if err != nil {
		return nil, err
	}
	if !n.sources.dir.State().Known {
		return nil, errors.New("the manifest directory has not been read")
	}
	return n.sources.staticHostVolumes(), nil
}
