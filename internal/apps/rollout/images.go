package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// An Image is a reference to an image in a workload.
type Image struct {
	// Document has the reference at Field.
	Document manifest.Document
	Field    string
	// Pod is the pod that will use the image, and Container has its name and pull policy.
	Pod       *v1.Pod
	Container v1.Container
	// KeepsDigest is set if the tag is not resolved again, whatever its pull policy.
	KeepsDigest bool

	isUnused bool // it is that of a volume that no container mounts
}

// ImagesOf returns the images of a document's pods.
func ImagesOf(d manifest.Document) []Image {
	template, prefix := d.Pod()
	if template == nil {
		return nil
	}
	pod := new(*template)
	pod.Namespace = d.Key.Namespace
	pod.Name = d.Key.Name

	var images []Image
	add := func(format string, i int, c v1.Container) {
		images = append(images, Image{Document: d, Field: prefix + fmt.Sprintf(format, i), Pod: pod, Container: c})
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
			images[len(images)-1].isUnused = !podvolumes.IsUsed(pod, v.Name)
		}
	}
	return images
}

// neededImages returns the images without which a document's pods cannot start.
func neededImages(d manifest.Document) []Image {
	return slices.DeleteFunc(ImagesOf(d), func(image Image) bool { return image.isUnused })
}

func imageNames(d manifest.Document) sets.Set[string] {
	names := sets.New[string]()
	for _, image := range ImagesOf(d) {
		names.Insert(image.Container.Image)
	}
	return names
}

// AddPullSecrets gives a pod the pull secrets of its service account, as admission will once docs are applied.
func (c *Cluster) AddPullSecrets(ctx context.Context, docs []manifest.Document, pod *v1.Pod) error {
	pod.Spec.ServiceAccountName = cmp.Or(pod.Spec.ServiceAccountName, "default")
	if len(pod.Spec.ImagePullSecrets) > 0 {
		return nil
	}

	key := manifest.Key{Kind: kindServiceAccount, Namespace: pod.Namespace, Name: pod.Spec.ServiceAccountName}
	d, _ := Find(docs, key)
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

// Images returns the images of the workloads whose pods the edit replaces.
func (e Edit) Images() []Image {
	var images []Image
	for _, effect := range e.Effects() {
		if effect.Replaces {
			images = append(images, effect.images()...)
		}
	}
	return images
}

// HookImages returns the images of the hooks that the edit runs.
func (e Edit) HookImages() []Image {
	var images []Image
	for _, d := range e.HookTasks {
		images = append(images, neededImages(d)...)
	}
	return images
}

// ImagesToRun returns the images of those workloads among docs that would have a pod on the node.
func (c *Cluster) ImagesToRun(ctx context.Context, docs []manifest.Document) ([]Image, error) {
	nodes, err := c.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}

	s := &Snapshot{nodes: nodes.Items}
	var images []Image
	for _, d := range docs {
		if IsWorkload(d.Key) && s.WouldRun(d) {
			images = append(images, neededImages(d)...)
		}
	}
	return images, nil
}

// awaitsDownload reports whether a download delays a pod of a workload's present template.
func (s *Snapshot) awaitsDownload(w *workload) bool {
	return slices.ContainsFunc(w.current, func(pod *v1.Pod) bool { return isUnready(pod) && s.downloads.Delay(pod) })
}

// excuse stops the clocks of a member, and withdraws its failure, because the image or the data that it was
// missing is on its way.
func (t *Trial) excuse(m *Member, now time.Time) {
	m.clocks.pause(now)
	if t.Failure != nil && t.Failure.Object == m.Object {
		t.Failure = nil
	}
}

func (e Effect) images() []Image {
	images := neededImages(e.Document)
	for i := range images {
		images[i].KeepsDigest = e.keepsImages
	}
	return images
}
