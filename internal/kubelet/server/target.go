package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// firstStatusTimeout is how long a request waits for its pod and the pod's first status. After a kubelet restart,
// the pods may not have been listed yet, nor their running containers inspected.
const firstStatusTimeout = 30 * time.Second

// A target is the pod, and usually the container, that a request addresses.
type target struct {
	pod       *v1.Pod
	container string
	status    *observed.Status
}

// find returns a request's target. On failure it writes an error response and returns false.
func (s *Server) find(w http.ResponseWriter, r *http.Request) (target, bool) {
	namespace := r.PathValue("namespace")
	name := r.PathValue("pod")
	container := r.PathValue("container")
	invalid := slices.Concat(validation.IsDNS1123Label(namespace), validation.IsDNS1123Subdomain(name))
	hasContainer := r.Pattern != "/portForward/{namespace}/{pod}" && r.Pattern != "/portForward/{namespace}/{pod}/{uid}"
	if hasContainer {
		invalid = append(invalid, validation.IsDNS1123Label(container)...)
	}
	if len(invalid) > 0 {
		http.Error(w, fmt.Sprintf("invalid pod or container name: %s", invalid[0]), http.StatusBadRequest)
		return target{}, false
	}

	ctx, cancel := context.WithTimeout(r.Context(), firstStatusTimeout)
	defer cancel()
	pod, ok := s.cfg.Pods.PodByName(namespace, name)
	if !ok && s.cfg.PodsKnown != nil {
		select {
		case <-s.cfg.PodsKnown:
		case <-ctx.Done():
		}
		pod, ok = s.cfg.Pods.PodByName(namespace, name)
	}
	uid := types.UID(r.PathValue("uid"))
	otherInstance := ok && uid != "" && uid != pod.UID
	if !ok || otherInstance {
		http.Error(w, fmt.Sprintf("pod %q does not exist", name), http.StatusNotFound)
		return target{}, false
	}
	if hasContainer && !declares(pod, container) {
		http.Error(w, fmt.Sprintf("container %q not found in pod %q", container, name), http.StatusNotFound)
		return target{}, false
	}

	// Any status is newer than the zero time. After an error, the last known status serves, unless it is empty.
	status, err := s.cfg.Statuses.GetNewerThan(ctx, pod.UID, time.Time{})
	if err != nil && len(status.Containers) == 0 && len(status.Sandboxes) == 0 {
		http.Error(w, fmt.Sprintf("the status of pod %q is not known: %v", name, err), http.StatusInternalServerError)
		return target{}, false
	}
	return target{pod, container, status}, true
}

// findRunning returns the ID of the running container that a request addresses. On failure it
// writes an error response and returns false.
func (s *Server) findRunning(w http.ResponseWriter, r *http.Request) (id string, ok bool) {
	target, ok := s.find(w, r)
	if !ok {
		return "", false
	}
	return target.runningID(w)
}

// declares reports whether a pod has an init, regular or ephemeral container of that name.
func declares(pod *v1.Pod, name string) bool {
	for _, containers := range [][]v1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			if containers[i].Name == name {
				return true
			}
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		if pod.Spec.EphemeralContainers[i].Name == name {
			return true
		}
	}
	return false
}
