package server

import (
	"encoding/json"
	"net/http"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// servePods handles /pods, which lists the node's desired pods with their status.
func (s *Server) servePods(w http.ResponseWriter, _ *http.Request) {
	list := podList()
	for _, pod := range s.cfg.Pods.Pods() {
		list.Items = append(list.Items, *pod)
	}
	s.writeJSON(w, list)
}

// serveAllocatedPods handles /allocatedPods, which lists the admitted pods with their allocated
// resources and without status.
func (s *Server) serveAllocatedPods(w http.ResponseWriter, _ *http.Request) {
	list := podList()
	for _, pod := range s.cfg.Pods.Pods() {
		if allocated(pod) {
			list.Items = append(list.Items, withoutStatus(pod))
		}
	}
	s.writeJSON(w, list)
}

// serveAllocatedPod handles /allocatedPods for a single pod.
func (s *Server) serveAllocatedPod(w http.ResponseWriter, r *http.Request) {
	pod, ok := s.cfg.Pods.PodByName(r.PathValue("namespace"), r.PathValue("pod"))
	uid := types.UID(r.PathValue("uid"))
	otherInstance := ok && uid != "" && uid != pod.UID
	if !ok || otherInstance || !allocated(pod) {
		http.Error(w, "pod not found", http.StatusNotFound)
		return
	}
	stripped := withoutStatus(pod)
	stripped.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	s.writeJSON(w, stripped)
}

// allocated reports whether a pod uses node resources. Rejected and terminated pods do not.
func allocated(pod *v1.Pod) bool {
	return pod.Status.Phase != v1.PodFailed && pod.Status.Phase != v1.PodSucceeded
}

func withoutStatus(pod *v1.Pod) v1.Pod {
	stripped := *pod
	stripped.Status = v1.PodStatus{}
	return stripped
}

func podList() *v1.PodList {
	return &v1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}, Items: []v1.Pod{}}
}

func (s *Server) writeJSON(w http.ResponseWriter, value any) {
	data, err := json.Marshal(value)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if _, err := w.Write(data); err != nil {
		s.log.Debug("cannot write response", "err", err)
	}
}
