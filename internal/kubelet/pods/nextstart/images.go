package nextstart

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// missingImages checks that a pod could start without a registry, which may be unreachable at a boot
// or may no longer have the image.
func (n Node) missingImages(pod *v1.Pod) []Obstacle {
	// An image volume is checked like a container that has only an image and a pull policy.
	containers := criconfig.Containers(pod)
	for _, v := range podvolumes.Used(pod) {
		if v.Image != nil {
			containers = append(containers, &v1.Container{Image: v.Image.Reference, ImagePullPolicy: v.Image.PullPolicy})
		}
	}
	var obstacles []Obstacle
	for _, c := range containers {
		o, found := n.missingImage(pod, c)
		if found && !slices.Contains(obstacles, o) {
			obstacles = append(obstacles, o)
		}
	}
	return obstacles
}

// missingImage returns the obstacle, if any, that keeps one container from getting its image.
func (n Node) missingImage(pod *v1.Pod, c *v1.Container) (_ Obstacle, found bool) {
	ref, err := criconfig.Image(c.Image)
	if err != nil {
		return Obstacle{}, false // the pod's status shows an invalid name
	}
	policy := criconfig.PullPolicy(c)
	if policy == v1.PullAlways && n.hasImageOfLastRun(pod, c) {
		return Obstacle{}, false // the container falls back on that image if the pull fails
	}

	image, err := n.nextImage(ref, imagepin.Of(pod)[c.Image])
	switch {
	case err != nil:
		return Obstacle{}, false // an image whose state cannot be read is assumed to be present
	case image != nil:
		secret, lost := n.lostPullSecret(pod)
		if !lost || !n.NeedsPullSecret(c.Image, image) {
			return Obstacle{}, false
		}
		return Obstacle{Cause: "Secret " + secret + ", which grants access to the image " + c.Image + ", does not exist", Remedy: "create it again"}, true
	case policy == v1.PullNever || criconfig.IsLocal(ref):
		return Obstacle{Cause: "the image " + c.Image + " is no longer on the node", Remedy: `load it again with "holdfast image load FILE"`}, true
	default:
		return Obstacle{
			Cause:  "the image " + c.Image + " is no longer on the node, and its registry may be unavailable at the next start",
			Remedy: `load it again with "holdfast image load FILE"; if a registry has it, restart the pod while that is reachable`,
		}, true
	}
}

// nextImage returns the local image of a pin, or of ref if the pin is "". It returns nil if there is none.
func (n Node) nextImage(ref, pin string) (*runtimeapi.Image, error) {
	if pin == "" {
		return n.Image(ref)
	}
	for _, name := range []string{imagepin.Reference(ref, pin), pin} {
		if image, err := n.Image(name); image != nil || err != nil {
			return image, err
		}
	}
	return n.Image(ref) // the tag replaces a pinned image that is lost
}

// hasImageOfLastRun reports whether the image with which a container last started is still present.
func (n Node) hasImageOfLastRun(pod *v1.Pod, c *v1.Container) bool {
	status := n.Status(pod.UID)
	if status == nil {
		return false
	}
	run := status.Container(c.Name)
	if run == nil {
		return false
	}
	image, err := n.Image(cmp.Or(run.ImageRef, run.ImageID))
	return err == nil && image != nil
}

// lostPullSecret returns the name of a pod's first pull secret, if the pod names pull secrets and none of them
// exists.
func (n Node) lostPullSecret(pod *v1.Pod) (name string, lost bool) {
	secrets := pod.Spec.ImagePullSecrets
	if len(secrets) == 0 {
		return "", false
	}
	for _, secret := range secrets {
		_, err := n.Object(podvolumes.Ref{Kind: podvolumes.RefSecret, Namespace: pod.Namespace, Name: secret.Name})
		if !apierrors.IsNotFound(err) {
			return "", false
		}
	}
	return secrets[0].Name, true
}
