package backuphost

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// An agent is what the real servers of the control socket and of freezes work on. Each of its applications has one
// pod, which runs unless the application is stopped.
type agent struct {
	store *etcdstore.Store // nil while the node is stopped

	mu        sync.Mutex // guards the fields below
	apps      []control.Application
	static    []hostvolume.Volume
	problems  []health.Problem
	images    []string
	calls     []string
	intercept func(call string) error
}

// Start starts the node.
func (h *Host) Start() {
	t := h.T
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	unlock, err := h.Lock()
	testkit.Must(t, err)
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Dir: h.Path("etcd"), RunDir: h.Run(), Log: log})
	testkit.Must(t, err)
	a := h.agent
	a.store = store

	api := httptest.NewServer(h.apiHandler())
	testkit.WriteFile(t, h.Kubeconfig(), fmt.Sprintf(
		`{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}`, api.URL))
	stopControl := testkit.Run(t, control.NewServer(control.ServerConfig{
		Socket:            h.ControlSocket(),
		Store:             store.Snapshot,
		Report:            a.report,
		Applications:      func() (control.Applications, error) { return applications{agent: a}, nil },
		StaticHostVolumes: a.staticHostVolumes,
		RestartPod:        func(_ context.Context, _, name string) error { return a.call("restart " + name) },
	}).Run)
	ready := make(chan struct{})
	close(ready)
	listening := make(chan struct{})
	stopFreezes := testkit.Run(t, freeze.NewServer(freeze.ServerConfig{
		Instance: h.Instance,
		Freezer:  freezer.New(freezer.Config{Cgroups: a, Pods: a.pods, Terminating: func(types.UID) bool { return false }, Log: log}),
		Ready:    ready,
		Sweep: sync.OnceValue(func() error {
			close(listening)
			return nil
		}),
		Refresh: func(context.Context) error { return nil },
		Log:     log,
	}).Run)
	h.stop = func() {
		stopFreezes()
		stopControl()
		api.Close()
		testkit.Must(t, errors.Join(store.Close(), unlock()))
		a.store = nil
	}

	<-listening
	testkit.Eventually(t, "the agent responds", func() error {
		_, err := control.NewClient(h.ControlSocket()).Applications(t.Context())
		return err
	})
}

// Stop stops the node, unless it is stopped.
func (h *Host) Stop() {
	if h.stop != nil {
		h.stop()
		h.stop = nil
	}
}

// SetApplications replaces the node's applications.
func (h *Host) SetApplications(apps ...control.Application) {
	h.agent.update(func() { h.agent.apps = slices.Clone(apps) })
}

// SetStaticHostVolumes replaces the hostPath volumes of the node's static pods.
func (h *Host) SetStaticHostVolumes(volumes ...hostvolume.Volume) {
	h.agent.update(func() { h.agent.static = volumes })
}

// SetProblems replaces the problems in the node's report.
func (h *Host) SetProblems(problems ...health.Problem) {
	h.agent.update(func() { h.agent.problems = problems })
}

// Intercept makes the agent call f, on another goroutine, with each call that it is about to serve. An error fails
// that call. The calls are "report", "list images", and a verb with the name of an application: freeze, thaw,
// stop, start, start-paused or restart.
func (h *Host) Intercept(f func(call string) error) {
	h.agent.update(func() { h.agent.intercept = f })
}

// FailCall makes one kind of call fail; see Intercept.
func (h *Host) FailCall(failing string) {
	h.Intercept(func(call string) error {
		if call == failing {
			return errors.New("injected fault")
		}
		return nil
	})
}

// TakeCalls returns the calls with one of the verbs since the last TakeCalls; see Intercept.
func (h *Host) TakeCalls(verbs ...string) (calls []string) {
	h.agent.update(func() { calls, h.agent.calls = h.agent.calls, nil })
	return slices.DeleteFunc(calls, func(call string) bool { return !slices.Contains(verbs, strings.Fields(call)[0]) })
}

func (a *agent) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

func (a *agent) call(call string) error {
	a.mu.Lock()
	a.calls = append(a.calls, call)
	intercept := a.intercept
	a.mu.Unlock()
	return intercept(call)
}

func (a *agent) report(context.Context) (r control.Report) {
	if a.call("report") != nil {
		panic(http.ErrAbortHandler)
	}
	a.update(func() { r.Problems = a.problems })
	return r
}

func (a *agent) staticHostVolumes() (volumes []hostvolume.Volume, _ error) {
	a.update(func() { volumes = a.static })
	return volumes, nil
}

// pods returns the running pods. Each has the name of its application, also as its UID.
func (a *agent) pods() (pods []*corev1.Pod) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, app := range a.apps {
		if app.Stopped {
			continue
		}
		pod := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning}}
		pod.Name, pod.UID = app.Name, types.UID(app.Name)
		add := func(volume string, source corev1.VolumeSource) {
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: volume, VolumeSource: source})
			mounts := slices.DeleteFunc(slices.Clone(app.Mounts), func(m control.Mount) bool { return m.Volume != volume })
			if len(mounts) == 0 && source.HostPath != nil {
				mounts = []control.Mount{{}}
			}
			for _, m := range mounts {
				pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: volume, SubPath: m.SubPath}}})
			}
		}
		for _, claim := range app.Claims {
			namespace, name, _ := strings.Cut(claim, "/")
			pod.Namespace = namespace
			add(claim, corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}})
		}
		for _, v := range app.HostVolumes {
			add(v.Path, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: v.Path}})
		}
		pods = append(pods, pod)
	}
	return pods
}

func (a *agent) Freeze(_ context.Context, uid types.UID) error {
	return a.call("freeze " + string(uid))
}
func (a *agent) Thaw(uid types.UID) error           { return a.call("thaw " + string(uid)) }
func (*agent) ThawAll(context.Context) error        { return nil }
func (*agent) HasProcesses(types.UID) (bool, error) { return true, nil }

// unimplemented has another name than its method Applications, so that it can be embedded.
type unimplemented = control.Applications

// applications has the methods that backups and restores call.
type applications struct {
	unimplemented
	agent *agent
}

func (a applications) List(context.Context) (apps []control.Application, _ error) {
	a.agent.update(func() { apps = slices.Clone(a.agent.apps) })
	return apps, nil
}

func (a applications) Stop(_ context.Context, name string) error { return a.set("stop", name, true) }

func (a applications) Start(_ context.Context, name string) error {
	return a.set("start", name, false)
}

func (a applications) StartPaused(_ context.Context, name string) error {
	return a.set("start-paused", name, false)
}

func (a applications) set(verb, name string, stopped bool) error {
	if err := a.agent.call(verb + " " + name); err != nil {
		return err
	}
	a.agent.update(func() {
		i := slices.IndexFunc(a.agent.apps, func(app control.Application) bool { return app.Name == name })
		a.agent.apps[i].Stopped = stopped
	})
	return nil
}

// apiHandler serves the requests that a restore sends to the API. A claim that it creates is bound immediately.
func (h *Host) apiHandler() http.Handler {
	const claims = "/api/v1/namespaces/{namespace}/persistentvolumeclaims"
	mux := http.NewServeMux()
	handle := func(pattern string, serve func(*http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			object, err := serve(r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(object) // The client reports a short response.
		})
	}
	handle("GET /api/v1/pods", func(*http.Request) (any, error) {
		list := corev1.PodList{TypeMeta: coreType("PodList")}
		for _, pod := range h.agent.pods() {
			list.Items = append(list.Items, *pod)
		}
		return list, nil
	})
	mux.Handle("GET "+claims+"/{name}", http.NotFoundHandler())
	handle("POST "+claims, func(r *http.Request) (any, error) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		var claim corev1.PersistentVolumeClaim
		if err := runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), body, &claim); err != nil {
			return nil, err
		}
		return h.provision(r.Context(), r.PathValue("namespace")+"/"+claim.Name)
	})
	return mux
}

// LoadImages gives the running node a private runtime, if it has none, and replaces the images that were loaded
// into it. The archive of the images contains their names.
func (h *Host) LoadImages(names ...string) {
	h.T.Helper()
	h.agent.update(func() { h.agent.images = names })
	if h.Settings.ContainerRuntimeEndpoint == "" {
		return
	}
	h.Configure(func(c *nodeconfig.Config) { c.ContainerRuntimeEndpoint = "" })
	listener, err := new(net.ListenConfig).Listen(h.T.Context(), "unix", h.Run("containerd.sock"))
	testkit.Must(h.T, err)
	server := grpc.NewServer()
	runtimeapi.RegisterImageServiceServer(server, imageService{agent: h.agent})
	testkit.Run(h.T, func(ctx context.Context) error {
		context.AfterFunc(ctx, server.Stop)
		if err := server.Serve(listener); !errors.Is(err, grpc.ErrServerStopped) {
			return err
		}
		return nil
	})
}

type imageService struct {
	runtimeapi.UnimplementedImageServiceServer
	agent *agent
}

func (s imageService) ListImages(context.Context, *runtimeapi.ListImagesRequest) (*runtimeapi.ListImagesResponse, error) {
	list := &runtimeapi.ListImagesResponse{}
	s.agent.update(func() {
		for _, name := range s.agent.images {
			list.Images = append(list.Images, &runtimeapi.Image{Id: name, RepoTags: []string{name}, Pinned: true})
		}
	})
	return list, s.agent.call("list images")
}
