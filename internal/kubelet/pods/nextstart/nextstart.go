// Package nextstart finds what would prevent pods from starting. [Obstacles] is the one list of those causes. The
// node applies it to running pods, which must start again after a reboot, and to the pods that an edit would create.
// The package also finds the configuration that running pods would only see at their next start.
//
// It reports only what it knows: an object, image or file whose state cannot be read is assumed to be
// in order. It changes nothing, and starts no goroutines. When its context ends, it returns what it has found so far.
package nextstart

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/configuse"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Node is the state of the node that a start depends on. All functions are required, but only [Problems] calls
// FingerprintKey.
type Node struct {
	// Admission is the node as admission sees it.
	Admission podadmit.Node
	// Handlers are the runtime's handlers. Older runtimes list none.
	Handlers []v1.NodeRuntimeHandler
	// Object returns a ConfigMap, Secret, ServiceAccount or RuntimeClass that a pod refers to.
	Object configuse.Getter
	// Image returns the local image that a name or ID refers to, or nil if there is none.
	Image func(ref string) (*runtimeapi.Image, error)
	// NeedsPullSecret reports whether a local image is available only to pods that have the
	// credentials with which it was pulled.
	NeedsPullSecret func(ref string, image *runtimeapi.Image) bool
	// CheckHandler returns an error if the program of a runtime handler cannot be run. The default
	// handler has the name "".
	CheckHandler func(name string) error
	// HostPathMissing reports whether the path of a hostPath volume is known not to exist.
	HostPathMissing func(path string) bool
	// ProfileDir is the directory of the localhost seccomp profiles.
	ProfileDir string
	// ProfileMissing reports whether a localhost seccomp profile is known not to exist.
	ProfileMissing func(name string) bool
	// Status returns the runtime's last status of a pod, or nil.
	Status func(types.UID) *observed.Status
	// FingerprintKey is the key with which the containers' fingerprints were recorded. A fingerprint
	// identifies the values of ConfigMaps and Secrets that a container started with; see [configuse].
	FingerprintKey configuse.KeyFunc
}

// An Obstacle is one cause for which a pod would not start.
type Obstacle struct {
	Cause  string
	Remedy shellword.Remedy
	// HostPathVolume names the volume, if its hostPath is the cause.
	HostPathVolume string
}

// Obstacles returns why some pods would not start together, by their UIDs.
func Obstacles(ctx context.Context, n Node, pods []*v1.Pod) map[types.UID][]Obstacle {
	rejections := n.rejections(pods)
	obstacles := map[types.UID][]Obstacle{}
	for _, pod := range pods {
		obstacles[pod.UID] = slices.Concat(
			n.missingObjects(pod),
			n.missingAccount(pod),
			n.missingImages(pod),
			n.missingHandler(pod),
			n.missingFiles(pod),
			n.missingVariables(ctx, pod),
			rejections[pod.UID],
		)
	}
	return obstacles
}

// Problems returns the warnings about the running pods among pods, none of which may be terminating.
// The Object of each warning is its pod.
func Problems(ctx context.Context, n Node, pods []*v1.Pod) []health.Problem {
	pods = slices.DeleteFunc(slices.Clone(pods), func(pod *v1.Pod) bool { return pod.Status.Phase != v1.PodRunning })
	obstacles := Obstacles(ctx, n, pods)
	var problems []health.Problem
	for _, pod := range pods {
		if !startsAgain(pod) {
			continue
		}
		outlook := ": the pod would not start again"
		if slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running != nil }) {
			outlook = ": the pod runs, but would not start again"
		}
		for _, o := range obstacles[pod.UID] {
			problems = append(problems, health.Problem{
				Code:     health.WouldNotRestart,
				Severity: health.Warning,
				Object:   health.Pod(pod.Namespace, pod.Name),
				Message:  o.Cause + outlook,
				Hint:     o.Remedy,
			})
		}
		// The remedy for outdated configuration is a restart, which an obstacle makes harmful.
		if len(obstacles[pod.UID]) == 0 {
			problems = append(problems, n.outdatedConfig(ctx, pod)...)
		}
	}
	return problems
}

// startsAgain reports whether a pod, or a replacement with the same needs, is started after a reboot.
func startsAgain(pod *v1.Pod) bool {
	return pod.Spec.RestartPolicy != v1.RestartPolicyNever || metav1.GetControllerOfNoCopy(pod) != nil
}

// missingObjects checks the ConfigMaps and Secrets that a pod requires, and their keys.
func (n Node) missingObjects(pod *v1.Pod) []Obstacle {
	var obstacles []Obstacle
	for _, gap := range configuse.Missing(pod, n.Object) {
		object := fmt.Sprintf("%s %s", gap.Object.Kind, gap.Object.Name)
		if len(gap.Keys) == 0 {
			obstacles = append(obstacles, Obstacle{Cause: object + " does not exist", Remedy: "create it again, or remove the pod's reference to it"})
			continue
		}
		cause := fmt.Sprintf("%s has no key %s", object, strings.Join(gap.Keys, " or "))
		obstacles = append(obstacles, Obstacle{Cause: cause, Remedy: "restore the key, or correct the pod's reference to it"})
	}
	return obstacles
}

// missingAccount checks the ServiceAccount of a pod that needs a token. The account "default" is
// created again whenever it is deleted.
func (n Node) missingAccount(pod *v1.Pod) []Obstacle {
	name := pod.Spec.ServiceAccountName
	if name == "" || name == "default" || !needsToken(pod) {
		return nil
	}
	_, err := n.Object(podvolumes.Ref{Kind: podvolumes.RefServiceAccount, Namespace: pod.Namespace, Name: name})
	if !apierrors.IsNotFound(err) {
		return nil
	}
	return []Obstacle{{Cause: "ServiceAccount " + name + " does not exist", Remedy: "create it again, or change the pod's serviceAccountName"}}
}

func needsToken(pod *v1.Pod) bool {
	isToken := func(s v1.VolumeProjection) bool { return s.ServiceAccountToken != nil }
	for _, v := range podvolumes.Used(pod) {
		if v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, isToken) {
			return true
		}
	}
	return false
}

// missingHandler checks the pod's RuntimeClass and its handler.
func (n Node) missingHandler(pod *v1.Pod) []Obstacle {
	handler := ""
	if name := pod.Spec.RuntimeClassName; name != nil && *name != "" {
		object, err := n.Object(podvolumes.Ref{Kind: podvolumes.RefRuntimeClass, Name: *name})
		if apierrors.IsNotFound(err) {
			return []Obstacle{{Cause: "RuntimeClass " + *name + " does not exist", Remedy: "create it again, or remove the pod's runtimeClassName"}}
		}
		class, known := object.(*nodev1.RuntimeClass)
		if !known {
			return nil
		}
		handler = class.Handler
	}
	if n.lacksHandler(handler) {
		return []Obstacle{{
			Cause:  "the container runtime has no handler " + handler,
			Remedy: "configure the handler, or remove the pod's runtimeClassName",
		}}
	}
	if err := n.CheckHandler(handler); err != nil {
		return []Obstacle{{Cause: err.Error(), Remedy: "install the program, or change runtimeHandlers in the node's configuration"}}
	}
	return nil
}

// lacksHandler reports whether the runtime lists its handlers, and the named handler is not among them.
func (n Node) lacksHandler(name string) bool {
	return name != "" && len(n.Handlers) > 0 && !slices.ContainsFunc(n.Handlers, func(h v1.NodeRuntimeHandler) bool { return h.Name == name })
}
