package podsync

import (
	"net/http"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// hookRecorder records the URLs of HTTP hooks without sending them.
type hookRecorder struct{ urls []string }

func (h *hookRecorder) Do(req *http.Request, _ *v1.HTTPProtocol) (*http.Response, error) {
	h.urls = append(h.urls, req.URL.String())
	return &http.Response{Body: http.NoBody}, nil
}

func TestOrphanGetsItsPreStopHook(t *testing.T) {
	stopAsOrphan := func(w *world) {
		w.Syncer = New(w.cfg) // a new process, which never saw the spec
		if err := w.SyncOrphan(w.t.Context(), observed.Pod{UID: w.pod.UID}); err != nil {
			w.t.Fatal(err)
		}
		w.wantRunning("")
	}
	t.Run("command", func(t *testing.T) {
		w := newWorld(t, nil)
		w.main().Lifecycle = &v1.Lifecycle{PreStop: &v1.LifecycleHandler{Exec: &v1.ExecAction{Command: []string{"bye"}}}}
		w.mustSync()
		stopAsOrphan(w)
		if got, want := w.fake.Calls("ExecSync", "StopContainer"), []string{"ExecSync", "StopContainer"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
	for name, hostNetwork := range map[string]bool{"named port": false, "host network": true} {
		t.Run(name, func(t *testing.T) {
			hooks := new(hookRecorder)
			w := newWorld(t, func(c *Config) { c.HTTP = hooks })
			w.pod.Spec.HostNetwork = hostNetwork
			w.main().Ports = []v1.ContainerPort{{Name: "admin", ContainerPort: 9000}}
			w.main().Lifecycle = &v1.Lifecycle{PreStop: &v1.LifecycleHandler{HTTPGet: &v1.HTTPGetAction{Path: "/drain", Port: intstr.FromString("admin")}}}
			w.mustSync()
			host := w.cfg.Node().IPs[0]
			if !hostNetwork {
				host = w.inspect().IPs[0]
			}
			stopAsOrphan(w)
			if want := []string{"http://" + host + ":9000/drain"}; !slices.Equal(hooks.urls, want) {
				t.Errorf("got %v, want %v", hooks.urls, want)
			}
		})
	}
}
