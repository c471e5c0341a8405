package pinning

import (
	"context"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// RestartedAtAnnotation is the annotation that "kubectl rollout restart" sets in a pod template.
const RestartedAtAnnotation = "kubectl.kubernetes.io/restartedAt"

// Admit sets the pins of a pod that the API is about to store. old is nil if the pod is new. Pins that
// a client has written are discarded: they would run another image than admission policies have seen.
func (p *Pinner) Admit(ctx context.Context, pod, old *v1.Pod) (err error) {
	var pins Digests
	switch {
	case !p.cfg.Enabled:
		// The pod may move on to a newer image, and must not return to its pin if pinning is enabled again.
	case old != nil:
		pins = p.pinsAfterUpdate(old)
	default:
		pins, err = p.pinsOfNewPod(ctx, pod)
		if err != nil {
			return err
		}
	}

	if len(pins) == 0 {
		delete(pod.Annotations, imagepin.Annotation)
	} else {
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, imagepin.Annotation, imagepin.Encode(pins))
	}
	return nil
}

func (p *Pinner) pinsAfterUpdate(old *v1.Pod) Digests {
	pins := Digests{}
	maps.Copy(pins, imagepin.Of(old))
	p.mu.Lock()
	maps.Copy(pins, p.mu.adopting[old.UID])
	p.mu.Unlock()
	return pins
}

func (p *Pinner) pinsOfNewPod(ctx context.Context, pod *v1.Pod) (Digests, error) {
	owner := ownerOf(pod)
	if owner == (health.Object{}) {
		return nil, nil
	}
	select {
	case <-p.known:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the image digests of applications: %w", ctx.Err())
	}
	w, ok := p.workload(owner)
	if !ok {
		return nil, nil
	}

	p.created.Notify()
	pins := w.digestsFor(pod)
	if at := pod.Annotations[RestartedAtAnnotation]; at != "" && at != w.RestartedAt {
		for _, c := range imageUsers(pod) {
			if criconfig.PullPolicy(&c) == v1.PullAlways {
				delete(pins, c.Image)
			}
		}
		p.restarted.Notify()
		p.unpinned.Notify()
	}
	return pins, nil
}

// digestsFor returns the workload's digests for the images that a pod names.
func (w Workload) digestsFor(pod *v1.Pod) Digests {
	digests := Digests{}
	for _, c := range imageUsers(pod) {
		if digest := w.Digests[c.Image]; digest != "" {
			digests[c.Image] = digest
		}
	}
	return digests
}

// ownerOf returns the Deployment, StatefulSet or DaemonSet of a pod, or the zero value.
func ownerOf(pod *v1.Pod) health.Object {
	owner := metav1.GetControllerOfNoCopy(pod)
	key := workload.Of(pod)
	if owner == nil || owner.APIVersion != appsv1.SchemeGroupVersion.String() || key.Kind == "ReplicaSet" {
		return health.Object{}
	}
	return health.Object(key)
}

// imageUsers returns a pod's containers, and a container without a name for each image volume.
func imageUsers(pod *v1.Pod) []v1.Container {
	users := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	for _, v := range pod.Spec.Volumes {
		if v.Image != nil {
			users = append(users, v1.Container{Image: v.Image.Reference, ImagePullPolicy: v.Image.PullPolicy})
		}
	}
	return users
}
