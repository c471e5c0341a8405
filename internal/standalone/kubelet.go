package standalone

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/layerstats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
	"github.com/holdfast-dev/holdfast/internal/standalone/hiddentrash"
	"github.com/holdfast-dev/holdfast/internal/standalone/serving"
)

// A nodeKubelet is the kubelet with the listeners and certificates of its API.
type nodeKubelet struct {
	*kubelet.Kubelet
	endpoint *serving.Kubelet
	paths    *hostpaths.Paths
}

// newKubeletEndpoint binds the kubelet's ports and issues its serving certificate.
func newKubeletEndpoint(ctx context.Context, env *environment, api *apiServer) (*serving.Kubelet, error) {
	certificate, err := api.KubeletServing(env.address.String())
	if err != nil {
		return nil, err
	}
	return serving.NewKubelet(ctx, serving.KubeletConfig{
		Settings:    env.cfg.Kubelet,
		Address:     env.address,
		Ports:       serving.CandidatePorts(*env.cfg.KubeletPort, env.last.KubeletPort),
		Socket:      env.in.Run("kubelet.sock"),
		Certificate: certificate,
		CACert:      api.CACert(),
		Log:         env.logger(componentKubelet),
	})
}

// newKubelet creates the kubelet. runtime and services are nil with an external runtime.
func newKubelet(env *environment, api *apiServer, endpoint *serving.Kubelet, storage *storage, runtime *privateRuntime,
	services *network.Services, admitPorts func(*v1.Pod) error,
) (*nodeKubelet, error) {
	config := api.KubeletConfig()
	config.QPS = -1 // The client needs no rate limit: the server is in this process and limits its own load.
	config.Wrap(componentmetrics.NewRequests(env.metrics).Wrap)
	client, err := kubeapi.New(config)
	if err != nil {
		return nil, err
	}
	providers, err := env.cfg.CredentialProviders()
	if err != nil {
		env.log.Warn("cannot load the image credential providers; continuing without them", "err", err)
	}
	cfg := kubelet.Config{
		NodeName:       env.cfg.NodeName,
		Addresses:      []netip.Addr{env.address},
		Dir:            env.in.KubeletDir(),
		JournalDir:     env.in.JournalDir(),
		PLEGThreshold:  env.cfg.RelistThreshold(),
		PressureTaints: true,
		ShutdownName:   env.in.ID,
		MemoryModel:    hoststats.KernelEstimate,

		Client:             client,
		LeaseReaders:       api.Heartbeats().Lease,
		NodeReaders:        api.Heartbeats().Node,
		ServiceHost:        env.address.String(),
		ServicePort:        strconv.Itoa(api.Port()),
		AllowAPIReferences: true,
		StatusStartDelay:   2 * time.Second, // The API server shares the CPU with the pods that start.
		CheckLocalVolume:   storage.checkMount,
		DiskRecords:        storage.diskRecords,
		CheckHostPath:      storage.gate.CheckHostPath,
		WaitForDevices:     true,
		AdmitPorts:         admitPorts,
		APIFailed:          api.store.isDamaged,
		FingerprintKey:     sync.OnceValue(env.loadFingerprintKey),

		Listeners:      endpoint.Listeners(),
		HealthListener: endpoint.HealthListener(),
		ClientCAs:      endpoint.ClientCAs,
		Certificate:    endpoint.Certificate,

		ImageCredentials:    env.cfg.Images.Secrets,
		CredentialProviders: providers,

		Metrics: env.metrics,
		Log:     env.log,
	}
	if env.cfg.FollowsContainerLimits() {
		cfg.ContainerLimits = container.ReadLimits
	}
	if env.cfg.Disks.Confine {
		cfg.ConfineHostPath = storage.gate.ConfinePod
	}
	runtimeEndpoint := env.cfg.ContainerRuntimeEndpoint
	if runtime != nil {
		runtimeEndpoint = runtime.Endpoint()
		if env.in.SubnetIPv6.IsValid() {
			gatewayIPv6 := env.in.SubnetIPv6.Addr().Next()
			cfg.Addresses = append(cfg.Addresses, gatewayIPv6)
		}
		cfg.HostPorts = &podnet.HostPorts{Net: podnet.Net{
			ID:         env.in.ID,
			Subnet:     env.in.Subnet,
			SubnetIPv6: env.in.SubnetIPv6,
			AgentPorts: []int{api.Port(), endpoint.Port()},
		}}
		cfg.RuntimeInterceptors = append(runtime.Interceptors(), services.Intercept)
		cfg.Snapshotter = func(conn grpc.ClientConnInterface) layerstats.Snapshotter { return runtimehost.NewSnapshotter(conn) }
		cfg.StreamingCAFile = runtime.StreamingCertificate()
		cfg.CollectGarbage = runtime.CollectGarbage
		cfg.ExternalAddresses = services.ExternalAddresses
		cfg.WaitDrained = services.WaitDrained
		cfg.APIClusterIP = services.APIClusterIP
		cfg.Forwarder = env.address
	}
	hider := hiddentrash.Hider{PodsDir: env.in.PodsDir(), TrashesIn: storage.gate.TrashesIn}
	cfg.RuntimeInterceptors = append(cfg.RuntimeInterceptors, hider.Intercept)
	if err := configureKubelet(&cfg, env, runtimeEndpoint, endpoint.Port()); err != nil {
		return nil, err
	}
	applyRevocation(&cfg, api)
	if len(cfg.Shutdown) == 0 {
		// An earlier configuration may have enabled graceful shutdown, whose override of logind is now unused.
		if err := kubelet.RemoveLogindOverride(env.in.ID); err != nil {
			return nil, fmt.Errorf("remove the logind configuration: %w", err)
		}
	}
	paths := newStandardPaths(env, &cfg)
	k, err := kubelet.New(cfg)
	if err != nil {
		return nil, err
	}
	return &nodeKubelet{Kubelet: k, endpoint: endpoint, paths: paths}, nil
}

// configureKubelet applies the node's KubeletConfiguration to cfg.
func configureKubelet(cfg *kubelet.Config, env *environment, runtimeEndpoint string, port int) error {
	effective, err := nodeconfig.EffectiveKubelet(env.cfg, env.in, runtimeEndpoint, port)
	if err != nil {
		return err
	}
	if err := cfg.Configure(effective); err != nil {
		return err
	}
	cfg.LocalImageFallback = true
	cfg.ImagePins = env.cfg.PinsImages()
	cfg.CoverDeclaredVolumes = true
	cfg.Node.Registration.Labels = map[string]string{"node-role.kubernetes.io/control-plane": "true"}
	cfg.Node.MaxPods = int64(effective.MaxPods)
	cfg.Node.PodsPerCore = int64(effective.PodsPerCore)
	if env.externalRuntime() {
		// This setting applies only if the runtime does not report its own driver.
		cfg.CgroupDriver = effective.CgroupDriver
	}

	if !hasReservation(env.cfg.Kubelet) {
		return nil // Pods then have no common cgroup limit.
	}
	reservation, err := podcgroup.ReservationOf(effective)
	if err != nil {
		return err
	}
	cfg.Reservation = &reservation
	return nil
}

// hasReservation reports whether the user has reserved resources that pods may not use, or has set how
// such a reservation is enforced.
func hasReservation(settings nodeconfig.KubeletSettings) bool {
	reservesAmounts := len(settings.KubeReserved) > 0 || len(settings.SystemReserved) > 0
	reservesCPUs := settings.ReservedSystemCPUs != ""
	return reservesAmounts || reservesCPUs || len(settings.EnforceNodeAllocatable) > 0
}

// staticPods returns the kubelet's static pods. known is false until the kubelet has read all of its sources.
func (k *nodeKubelet) staticPods() (pods []*v1.Pod, known bool) {
	select {
	case <-k.Synced():
		return slices.DeleteFunc(k.Pods(), func(pod *v1.Pod) bool { return !staticpod.IsStatic(pod) }), true
	default:
		return nil, false
	}
}
