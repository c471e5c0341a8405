package standalone

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/staticgate"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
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

// newStaticGate returns the gate that delays the edit of a static pod for its images and for its data.
func (s *sources) newStaticGate() *staticgate.Gate {
	return staticgate.New(staticgate.Config{
		Inner: s.kubelet.ImageGate(),
		Check: func(ctx context.Context, e rollout.Edit, h datacheck.History) (datacheck.Result, error) {
			return s.data.Check(ctx, e, h)
		},
		Inspect: func(ctx context.Context, d manifest.Document) (bool, []datacheck.ImageData) {
			name := d.Key.Name + "-" + s.env.cfg.NodeName
			var data []datacheck.ImageData
			if pod := findPod(s.kubelet.Pods(), d.Key.Namespace, name, s.env.cfg.NodeName); pod != nil {
				data = s.imageData(ctx, pod)
			}
			for i := range data {
				data[i].Workload = d.Key
			}
			return s.kubelet.MayRun(ctx, d.Key.Namespace, name), data
		},
	})
}
