package imagegate

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func imagesOf(d manifest.Document) []image {
	pod, ok := d.Object.(*v1.Pod)
	if !ok {
		return nil
	}
	var images []image
	for i, c := range pod.Spec.InitContainers {
		images = append(images, image{fmt.Sprintf("spec.initContainers[%d].image", i), c})
	}
	for i, c := range pod.Spec.Containers {
		images = append(images, image{fmt.Sprintf("spec.containers[%d].image", i), c})
	}
	for i, v := range podvolumes.Used(pod) {
		if v.Image != nil {
			images = append(images, image{
				fmt.Sprintf("spec.volumes[%d].image.reference", i),
				v1.Container{Name: v.Name, Image: v.Image.Reference, ImagePullPolicy: v.Image.PullPolicy},
			})
		}
	}
	return images
}

// An image is one reference to an image in a pod.
type image struct {
	field     string       // the path of the reference in the pod
	container v1.Container // for an image volume, a stand-in with its reference and pull policy
}

// newImages returns the images that an edit adds to a pod, and none for other kinds.
func newImages(edit manifest.Edit) []image {
	before := imagesOf(edit.Old)
	return slices.DeleteFunc(imagesOf(edit.New), func(i image) bool {
		return slices.ContainsFunc(before, func(b image) bool { return b.container.Image == i.container.Image })
	})
}
