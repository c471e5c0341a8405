package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/resource"
	v1helper "k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// missingDevices returns the extended resources that a pod requests, and that neither the node nor a DeviceClass
// provides. The binder's preview assumes that such resources will appear.
func (r *run) missingDevices(ctx context.Context, pod *v1.Pod, node *v1.Node) ([]string, error) {
	var missing []string
	for name, request := range resource.PodRequests(pod, resource.PodResourcesOptions{}) {
		allocatable := node.Status.Allocatable[name]
		if v1helper.IsExtendedResourceName(name) && !request.IsZero() && allocatable.IsZero() {
			missing = append(missing, string(name))
		}
	}
	if len(missing) == 0 {
		return nil, nil
	}
	slices.Sort(missing)

	classes, err := r.Cluster.Client.ResourceV1().DeviceClasses().List(ctx, metav1.ListOptions{})
	if apierrors.IsNotFound(err) {
		return missing, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the DeviceClasses: %w", err)
	}
	for _, class := range classes.Items {
		if provided := class.Spec.ExtendedResourceName; provided != nil {
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == *provided })
		}
	}
	return missing, nil
}

// mayProvideDevices reports whether an edit adds or changes a DeviceClass, or starts a device plugin. A plugin names
// its resources only when it runs, but it must mount the directory of the registration socket.
func (r *run) mayProvideDevices(all []*replacement) bool {
	isNewClass := func(d manifest.Document) bool {
		old, _ := rollout.Find(r.Before, d.Key)
		return d.Key.Kind == "DeviceClass" && !slices.Equal(old.Written, d.Written)
	}
	isPlugin := func(next *replacement) bool {
		return next.pod != nil && slices.ContainsFunc(next.pod.Spec.Volumes, func(v v1.Volume) bool {
			return v.HostPath != nil && strings.Contains(v.HostPath.Path, "/device-plugins")
		})
	}
	return slices.ContainsFunc(r.After, isNewClass) || slices.ContainsFunc(all, isPlugin)
}
