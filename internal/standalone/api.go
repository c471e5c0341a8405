package standalone

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/encryption"
	"github.com/holdfast-dev/holdfast/internal/standalone/serving"
)

// An apiServer is the embedded API with its listeners.
type apiServer struct {
	*localapi.Server
	store     *storeWatch
	addresses *serving.API
	// listeners serve the addresses that the Server's own listener does not cover.
	listeners  []net.Listener
	encryption *encryption.Manager // nil unless Secrets are encrypted

	// admin is the administrator's client. It has no rate limit: the server is in this process and
	// limits its own load.
	admin kubernetes.Interface
}

// newAPIServer creates the embedded API, binds its ports and writes the administrator's kubeconfig.
func newAPIServer(ctx context.Context, env *environment) (_ *apiServer, err error) {
	a := &apiServer{store: newStoreWatch(env), addresses: serving.NewAPI(env.cfg, env.address, env.log)}
	writeKubeconfig := func() error {
		kubeconfig, err := a.AdminKubeconfig()
		if err != nil {
			return err
		}
		return atomicfile.Write(env.in.Kubeconfig(), kubeconfig, 0o600)
	}
	cfg := localapi.Config{
		NodeName:         env.cfg.NodeName,
		DataDir:          env.in.Path("etcd"),
		HasServed:        env.last.NodeName != "",
		PKIDir:           env.in.Path("pki"),
		OpenAPIDir:       env.in.Path("openapi-cache"),
		RunDir:           env.in.Run(),
		ServiceCIDR:      env.serviceRange.IPv4.String(),
		ServiceCIDRIPv6:  env.serviceRange.IPv6,
		AdvertiseAddress: env.address,
		Names:            a.addresses.Names(),
		MoreNames:        a.addresses.DynamicNames,
		TokenIssuer:      env.cfg.ServiceAccountIssuer,
		EnforcesPolicies: !env.externalRuntime() && env.cfg.Network.EnforcesPolicies(),
		Preemption:       env.cfg.PreemptsPods(),
		AdminRenewed:     writeKubeconfig,
		Metrics:          env.metrics,
		Log:              env.logger(componentAPI),
	}
	cfg.HostIsLoadBalancer = !env.externalRuntime() && env.cfg.Network.ServesLoadBalancers()
	a.encryption, err = configureSecurity(&cfg, env)
	if err != nil {
		return nil, err
	}

	for _, port := range serving.CandidatePorts(*env.cfg.APIPort, env.last.APIPort) {
		cfg.Listen = []string{a.addresses.Primary(port)}
		a.Server, err = localapi.New(cfg)
		if !errors.Is(err, syscall.EADDRINUSE) {
			break
		}
	}

	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%w (choose another with --api-port, 0 for any)", err)
	}
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, a.Close())
		}
	}()

	if err := writeKubeconfig(); err != nil {
		return nil, err
	}
	unlimited := a.AdminConfig()
	unlimited.QPS = -1
	a.admin, err = kubernetes.NewForConfig(unlimited)
	if err != nil {
		return nil, err
	}

	a.listeners, err = a.addresses.ListenOnOthers(ctx, a.Port())
	if err != nil {
		return nil, err
	}
	a.addresses.Announce(a.Port())
	return a, nil
}

// add adds the server and its listeners to g. Later components start once the API is ready, or its store
// is found damaged.
func (a *apiServer) add(g *rungroup.Group, status *control.StatusRegistry) {
	runAPI := status.Track(componentAPI, a.Run, a.Ready())
	runUnlessDamaged := func(ctx context.Context) error { return a.store.run(ctx, runAPI, a.Ready()) }
	g.AddReady(componentAPI, runUnlessDamaged, a.store.settled)
	for _, l := range a.listeners {
		g.Add("api on "+l.Addr().String(), func(ctx context.Context) error {
			if a.store.isDamaged() {
				// With the listener closed, clients fail at once and do not hang. An error must not
				// stop the node, which still runs its static pods, so it is returned only at the end.
				err := l.Close()
				<-ctx.Done()
				return err
			}
			return a.Serve(ctx, l)
		})
	}
	if a.encryption != nil {
		g.Add("encryption", after(a.Ready(), func(ctx context.Context) error { return a.encryption.Run(ctx, a.Server) }))
	}
}

// problems returns the problems of the API's addresses, certificates, store and accounts.
func (a *apiServer) problems(node string) []health.Problem {
	problems := a.addresses.Problems()
	for _, err := range a.CertificateProblems() {
		problems = append(problems, health.Problem{Code: health.CertificateInvalid, Severity: health.Error, Message: err.Error()})
	}
	if shortage := a.Shortage(); shortage != nil {
		shortage.Object = health.Node(node)
		problems = append(problems, *shortage)
	}
	if heavy := a.HeavyWrites(); heavy != nil {
		problems = append(problems, *heavy)
	}
	return slices.Concat(problems, a.RejectedEvents(), a.AccountProblems())
}
