package standalone

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/grpc"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/imagedir"
)

// imagesDir is the directory of image archives, relative to the root directory.
const imagesDir = "images"

// A privateRuntime is the node's own containerd.
type privateRuntime struct {
	*runtimehost.Host
	// imageGate delays the use of an image while its archive has changed and is not imported yet.
	imageGate *imagedir.Gate
	// imagesRestored is closed after the first attempt to load the images that a restore may have left.
	imagesRestored chan struct{}
}

// Interceptors returns the interceptors for the kubelet's connection to containerd.
func (r *privateRuntime) Interceptors() []grpc.UnaryClientInterceptor {
	return append(r.Host.Interceptors(), r.awaitRestoredImages, r.imageGate.Intercept)
}

// downloads returns containerd's downloads, without their applications.
func (r *privateRuntime) downloads() (all control.Downloads) {
	for _, d := range r.Downloads() {
		all = append(all, control.Download{Image: d.Image, Started: d.Started, Bytes: d.Bytes, TotalBytes: d.TotalBytes, BytesPerSecond: d.BytesPerSecond})
	}
	return all
}

// downloads serves the control socket's request of that name.
func (a *agent) downloads() control.Downloads {
	if n := a.node.Load(); n != nil {
		return n.sources.apps.Downloads()
	}
	return nil
}

// pruneDownloads serves "holdfast image prune". Only the agent knows which downloads are still in progress.
func (a *agent) pruneDownloads(ctx context.Context, dryRun bool) (bytes int64, err error) {
	n := a.node.Load()
	if n == nil {
		return 0, errNotReady
	}
	if n.runtime == nil {
		return 0, nil // An external runtime retains no layers for the node.
	}

	bytes, err = n.runtime.AbandonedBytes(ctx)
	if err != nil || dryRun {
		return bytes, err
	}
	return bytes, n.runtime.CollectGarbage(ctx)
}

// newRuntime configures the private containerd. ports are the node's ports that pods may connect to.
// The first must be the API's port. reportExit is [runtimehost.Config.ReportExit].
func newRuntime(env *environment, ports []int, reportExit func(types.UID)) (*privateRuntime, error) {
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return nil, err
	}
	access, err := env.cfg.Images.Access()
	if err != nil {
		env.log.Warn("cannot read the registries file; continuing with the mirrors of the last start", "err", err)
	}

	cfg := nodeconfig.RuntimeHost(env.in, env.logger(componentRuntime), env.cfg.Progress)
	cfg.RuntimeDir = dir
	cfg.NodePorts = ports
	cfg.Access = env.cfg.Network.Access()
	cfg.Registries = access
	cfg.Proxy = env.cfg.Images.Proxy
	cfg.MaxConcurrentDownloads = env.cfg.Images.MaxConcurrentDownloads
	cfg.Handlers = env.cfg.RuntimeHandlers
	cfg.PodsPerShim = ptr.Deref(env.cfg.PodsPerShim, 0)
	cfg.ReportProblem = env.reportRuntime
	cfg.ReportExit = reportExit
	cfg.ReportNetwork = env.status.Reporter("pod network", health.Node(env.cfg.NodeName))
	return &privateRuntime{Host: runtimehost.New(cfg), imageGate: imagedir.NewGate(), imagesRestored: make(chan struct{})}, nil
}

// reportRuntime records a problem of the private containerd; "" clears it.
func (e *environment) reportRuntime(problem string) {
	if problem == "" {
		e.status.SetComponent(componentRuntime, control.Running, "")
		e.status.SetProblems(componentRuntime, nil)
		return
	}
	e.status.SetComponent(componentRuntime, control.Failing, problem)
	e.status.SetProblems(componentRuntime, []health.Problem{{
		Code:     health.RuntimeDown,
		Severity: health.Error,
		Object:   health.Node(e.cfg.NodeName),
		Message:  "containerd: " + problem,
		Hint:     "pods keep running, but cannot be started, stopped or exec-probed until containerd recovers",
	}})
}

// reportExit passes an exit from the runtime to the kubelet, which is created later.
func (n *node) reportExit(pod types.UID) { n.kubelet.OnContainerExit(pod) }

// runtimeProblems checks the [standardPaths] and the private containerd, and returns their problems.
func (n *node) runtimeProblems(ctx context.Context) []health.Problem {
	problems := n.kubelet.paths.Problems(n.kubelet.Pods)
	if n.runtime == nil {
		return problems
	}
	return slices.Concat(problems, n.runtime.ShimProblems(), n.runtime.DatabaseProblems(ctx, n.imagesWithoutArchive))
}

// loadedImages returns the names of the loaded images, for the messages about pulls. It queries the runtime only
// if a pull may be slow or failing.
func (n *node) loadedImages(ctx context.Context, r control.Report) (names []string) {
	isPending := func(p control.Pod) bool { return p.Phase == string(v1.PodPending) }
	if n.runtime == nil || (len(r.Downloads) == 0 && !slices.ContainsFunc(r.Pods, isPending)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	images, _ := n.runtime.ListImages(ctx) // A runtime that is down is a problem of its own.
	for _, image := range runtimehost.LoadedImages(images, nil) {
		names = append(names, image.Name)
	}
	return names
}

// imagesWithoutArchive returns the images of the node's pods that no archive provides.
func (n *node) imagesWithoutArchive() []string {
	var archived []string
	for _, a := range n.archives.Archives() {
		archived = append(archived, a.Images...)
	}
	return imagesExcept(n.kubelet.Pods(), archived)
}

// imagesExcept returns the full names of the pods' images, except the archived images and invalid names.
func imagesExcept(pods []*v1.Pod, archived []string) []string {
	var images []string
	for _, pod := range pods {
		for _, image := range criconfig.Images(pod) {
			if ref, err := reference.ParseDockerRef(image); err == nil && !slices.Contains(archived, ref.String()) {
				images = append(images, ref.String())
			}
		}
	}
	return images
}

// newStandardPaths connects the kubelet that cfg configures to the paths at which log collectors and plugins expect its files.
func newStandardPaths(env *environment, cfg *kubelet.Config) *hostpaths.Paths {
	cfg.LogLinks = env.in.Path("logs", "containers")
	paths := hostpaths.New(nodeconfig.HostPaths(env.in))
	if !ptr.Deref(env.cfg.StandardPaths, true) {
		// An earlier configuration may have claimed the paths, which the user now wants left alone.
		if err := paths.Release(); err != nil {
			env.log.Warn("cannot release the standard paths", "err", err)
		}
		return paths
	}
	cfg.PrepareHostPath = paths.Prepare
	cfg.RuntimeInterceptors = append(cfg.RuntimeInterceptors, paths.Intercept)
	return paths
}

// claimsLogPaths reports whether the node provides its containers' logs in /var/log. Only one node of a
// host can, so by default the node in the default root directory does.
func (e *environment) claimsLogPaths() bool {
	return ptr.Deref(e.cfg.StandardPaths, e.in.Root == instance.DefaultRoot)
}

// provideLogs makes the logs available to collectors, once the kubelet is ready.
func (n *node) provideLogs(ctx context.Context) error {
	if !n.claimsLogPaths() {
		return idle(ctx)
	}

	switch err := n.kubelet.paths.ClaimLogs(); {
	case err == nil:
	case n.cfg.StandardPaths == nil: // The user has not requested the paths, so this is not a problem.
		n.log.Info("container logs are not available in /var/log", "reason", err)
	default:
		n.status.SetProblems("standard paths", []health.Problem{{
			Code:     health.StandardPathUnavailable,
			Severity: health.Warning,
			Object:   health.Object{Kind: "Host"},
			Field:    "standardPaths",
			Message:  "container logs are not available in /var/log: " + err.Error(),
			Hint:     shellword.Remedyf("point the log collector at %s, and remove this setting", n.in.Path("logs", "containers")),
		}})
	}
	return idle(ctx)
}

// newServices creates the components that route Services, resolve their names and enforce
// NetworkPolicies.
func newServices(env *environment, api *apiServer, runtime *privateRuntime, ports *portregistry.Registry) (*network.Services, error) {
	return network.NewServices(network.ServicesConfig{
		Node:            env.cfg,
		Instance:        env.in,
		ServiceRange:    env.serviceRange,
		API:             api.AdminConfig(),
		APIFailed:       api.store.isDamaged,
		APIPort:         api.Port(),
		RuntimeEndpoint: runtime.Endpoint(),
		PortOf:          runtime.PortOf,
		Ports:           ports,
		Status:          env.status,
		Metrics:         env.metrics,
		Log:             env.log,
	})
}

// newArchives creates the importer of image archives. runtime is nil if it is external.
func newArchives(env *environment, runtime *privateRuntime, s *sources, lists *imagedir.Lists) *imagedir.Dir {
	cfg := imagedir.Config{
		Dir:       env.in.Path(imagesDir),
		StateFile: env.in.Path("state", "images.json"),
		Report:    func(problems []manifest.Problem) { s.setProblems("images", problems) },
		Imported:  s.onImagesImported,
		Lists:     lists,
		Metrics:   env.metrics,
		Log:       env.logger("images"),
	}
	if runtime != nil {
		cfg.Runtime = runtime
		cfg.Gate = runtime.imageGate
	} else {
		socket := strings.TrimPrefix(env.cfg.ContainerRuntimeEndpoint, "unix://")
		cfg.Unused = imagedir.Unused{
			Message: "not imported: archives are imported only into the private containerd, and this node uses an external runtime",
			Hint:    shellword.Remedyf("import it manually; for containerd: %s", shellword.Command("ctr").Flag("--address", socket).Flag("--namespace k8s.io").Arg("images", "import")),
		}
	}
	return imagedir.New(cfg)
}

// newImageLists creates the puller of the images that text files list. runtime is nil if it is external.
func newImageLists(env *environment, runtime *privateRuntime, s *sources) *imagedir.Lists {
	cfg := imagedir.ListsConfig{
		StateFile: env.in.Path("state", "image-lists.json"),
		Report:    func(problems []health.Problem) { env.status.SetProblems("image lists", problems) },
		Log:       env.logger("images"),
		// The pod has no pull secrets, so the node's credentials apply, and every pod may use the image.
		Pull: func(ctx context.Context, ref string) error {
			container := v1.Container{Name: "image", Image: ref, ImagePullPolicy: v1.PullIfNotPresent}
			pod := v1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: "image-list"},
				Spec:       v1.PodSpec{Containers: []v1.Container{container}},
			}
			_, err := s.kubelet.PrefetchImage(ctx, podsync.Candidate{Pod: &pod, Container: container})
			return err
		},
	}
	if runtime != nil {
		cfg.Runtime = runtime
	}
	return imagedir.NewLists(cfg)
}

// imagesLoaded starts the pods that wait for images that "holdfast image load" has imported.
func (a *agent) imagesLoaded(refs []string) {
	if n := a.node.Load(); n != nil {
		n.sources.onImagesImported(refs, true)
	}
}
