package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An Image is a reference to an image that an edit introduces.
type Image struct {
	// Document has the reference at Field.
	Document manifest.Document
	Field    string
	// Pod is the pod that will use the image, and Container has its name and pull policy.
	Pod       *v1.Pod
	Container v1.Container
}

// imagesOf returns the images of a pod. prefix is the path of its template in its document.
func imagesOf(pod *v1.Pod, prefix string) []Image {
	var images []Image
	add := func(format string, i int, c v1.Container) {
		images = append(images, Image{Field: prefix + fmt.Sprintf(format, i), Pod: pod, Container: c})
	}
	for i, c := range pod.Spec.InitContainers {
		add("spec.initContainers[%d].image", i, c)
	}
	for i, c := range pod.Spec.Containers {
		add("spec.containers[%d].image", i, c)
	}
	for i, v := range pod.Spec.Volumes {
		if v.Image != nil {
			c := v1.Container{Name: v.Name, Image: v.Image.Reference, ImagePullPolicy: v.Image.PullPolicy}
			add("spec.volumes[%d].image.reference", i, c)
		}
	}
	return images
}

// addImages adds the images that a document has and its object in the API does not.
func (c *Cluster) addImages(ctx context.Context, e Edit, d manifest.Document, w *workload, f *Findings) error {
	template, prefix := d.Pod()
	if template == nil {
		return nil
	}

	pod := template.DeepCopy()
	pod.Namespace = d.Key.Namespace
	pod.Name = d.Key.Name

	present := imagesOf(&v1.Pod{Spec: w.template.Spec}, "")
	images := slices.DeleteFunc(imagesOf(pod, prefix), func(image Image) bool {
		return slices.ContainsFunc(present, func(p Image) bool { return p.Container.Image == image.Container.Image })
	})
	if len(images) == 0 {
		return nil
	}

	for _, image := range images {
		image.Document = d
		f.Images = append(f.Images, image)
	}

	if err := c.addPullSecrets(ctx, e, pod); err != nil {
		return err
	}
	// A pull secret that the edit changes must be applied before the pull.
	for _, changed := range e.Changed() {
		secret := v1.LocalObjectReference{Name: changed.New.Key.Name}
		if changed.New.Key.Kind == kindSecret && slices.Contains(pod.Spec.ImagePullSecrets, secret) {
			f.addPrerequisites(changed.New.Key)
		}
	}
	return nil
}

// addPullSecrets gives a pod the pull secrets of its service account, as admission will.
func (c *Cluster) addPullSecrets(ctx context.Context, e Edit, pod *v1.Pod) error {
	pod.Spec.ServiceAccountName = cmp.Or(pod.Spec.ServiceAccountName, "default")
	if len(pod.Spec.ImagePullSecrets) > 0 {
		return nil
	}

	key := manifest.Key{Kind: kindServiceAccount, Namespace: pod.Namespace, Name: pod.Spec.ServiceAccountName}
	d, _ := Find(e.After, key)
	if account, ok := d.Object.(*v1.ServiceAccount); ok && len(account.ImagePullSecrets) > 0 {
		pod.Spec.ImagePullSecrets = account.ImagePullSecrets
		return nil
	}

	account, err := c.Client.CoreV1().ServiceAccounts(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", key, err)
	}
	pod.Spec.ImagePullSecrets = account.ImagePullSecrets
	return nil
}

// Pull makes images available, in order. It returns the problem of the first image that fails, or nil.
func (c *Cluster) Pull(ctx context.Context, images []Image) *manifest.Problem {
	for _, image := range images {
		if err := c.Prefetch(ctx, image.Pod, &image.Container); err != nil {
			problem := image.Document.Problem(manifest.ReasonImageUnavailable, image.Field, err.Error(), "correct the image or make it available")
			return &problem
		}
	}
	return nil
}
