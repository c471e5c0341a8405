package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// An autoscaler divides a pod's usage by the requests of all its containers.
func TestPodIsServedOnlyWithAllRunningContainers(t *testing.T) {
	running, waiting, terminated := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}, corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	for name, test := range map[string]struct {
		app, sidecar   corev1.ContainerState
		measured, want string // want is empty if the pod is served
	}{
		"complete":                {running, running, "app proxy sidecar", ""},
		"container is missing":    {running, running, "proxy sidecar", "container app: the kubelet reports no CPU time"},
		"sidecar is missing":      {running, running, "app proxy", "container sidecar: "},
		"only the init container": {running, running, "init", "container sidecar: "},
		"no status":               {corev1.ContainerState{}, running, "proxy sidecar", "container app: "},
		"crash loop":              {running, waiting, "app proxy", ""},
		"container has finished":  {terminated, running, "proxy sidecar", ""},
	} {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
			Spec: corev1.PodSpec{
				NodeName: "n", Containers: []corev1.Container{{Name: "proxy"}, {Name: "app"}},
				InitContainers: []corev1.Container{{Name: "init"}, {Name: "sidecar", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}},
			},
			Status: corev1.PodStatus{
				Phase:                 corev1.PodRunning,
				ContainerStatuses:     []corev1.ContainerStatus{{Name: "app", State: test.app}, {Name: "proxy", State: running}},
				InitContainerStatuses: []corev1.ContainerStatus{{Name: "sidecar", State: test.sidecar}},
			},
		}
		var fromProtobuf inventory.PartialPod
		data, _ := pod.Marshal()
		if err := fromProtobuf.Unmarshal(data); err != nil {
			t.Fatal(err)
		}
		data, _ = json.Marshal(pod)
		for _, partial := range []inventory.PartialPod{fromProtobuf, decode[inventory.PartialPod](t, data)} {
			r, sampled := newRig(false), store.Pod{Namespace: "shop", Name: "web"}
			for name := range strings.FieldsSeq(test.measured) {
				sampled.Containers = append(sampled.Containers, store.Container{Name: name, Series: store.Series{Usage: store.Usage{Window: time.Second}}})
			}
			r.addNode("n", nil, store.Usage{}, []store.Pod{sampled}, nil)
			r.Pods.Put(&partial)
			w, listed := r.do(newRequest(t, http.MethodGet, v1+"/namespaces/shop/pods/web", "")), strings.Contains(string(r.get(t, v1+"/pods", "")), "web")
			switch served := test.want == ""; {
			case (w.Code == http.StatusOK) != served:
				t.Errorf("%s: got %d %s, want the pod served: %t", name, w.Code, w.Body, served)
			case listed != served:
				t.Errorf("%s: listed: got %v, want %v", name, listed, served)
			case !strings.Contains(w.Body.String(), test.want):
				t.Errorf("%s: got %s, want a response with %q", name, w.Body, test.want)
			}
			if !r.Pods.AnyRunning("n") || r.Pods.AnyRunning("other") {
				t.Errorf("%s: the pod does not count for its node alone", name)
			}
		}
	}
}
