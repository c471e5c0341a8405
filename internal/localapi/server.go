package localapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/storage/value"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/claimprotection"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/kubernetesservice"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/manager"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/localapi/podgates"
)

// Config configures a Server.
type Config struct {
	// DataDir is the directory of the store. Required.
	DataDir string
	// HasServed is set if clients may know resource versions from an earlier run, even if DataDir is empty.
	HasServed bool
	// PKIDir is the directory of the certificates and keys. Required.
	PKIDir string
	// RunDir is the directory of the store's socket, whose path is limited to 107 bytes. Required.
	RunDir string
	// OpenAPIDir is the directory in which OpenAPI documents are cached. Default: they are cached in
	// memory.
	OpenAPIDir string
	// SchemaRetention is how long the schema of an unused custom resource stays loaded. Default: two
	// minutes.
	SchemaRetention time.Duration
	// Listen are the addresses to serve on; port 0 picks a free port. The first must be a loopback
	// address, 0.0.0.0 or ::, because the server's own clients connect to it. Default:
	// 127.0.0.1:6443.
	Listen []string
	// Names are host names and IP addresses for the serving certificate, in addition to the listen
	// addresses, localhost, NodeName and those of the Service "kubernetes".
	Names []string
	// MoreNames returns further names that can change. It is called at each renewal check. May be
	// nil.
	MoreNames func() []string
	// CertificateLifetime is how long a certificate is valid. It is renewed when a third of that
	// remains. Default: a year.
	CertificateLifetime time.Duration
	// RenewalInterval is the time between two checks of the certificates. Default: a minute.
	RenewalInterval time.Duration
	// Now is the clock for certificate dates. Default: time.Now.
	Now func() time.Time
	// AdminRenewed is called when AdminKubeconfig has a new certificate, and is retried if it
	// fails. May be nil.
	AdminRenewed func() error
	// NodeName is the only node. Unscheduled pods are bound to it, and only its kubelet may create
	// mirror pods that refer to other objects. Required.
	NodeName string
	// ServiceCIDR is the range of cluster IPs. It cannot be changed once the store exists. Default:
	// wellknown.DefaultServiceCIDR.
	ServiceCIDR string
	// ServiceCIDRIPv6 is the secondary range of cluster IPs. It can be added to an existing store,
	// but not changed or removed. Default: none.
	ServiceCIDRIPv6 netip.Prefix
	// AdvertiseAddress is the IPv4 address at which pods reach the API, on the port of
	// the first listener; the caller serves it (see Serve). It is the endpoint of the
	// Service "kubernetes". If it is unset or loopback, that Service has no endpoint.
	AdvertiseAddress netip.Addr
	// TokenIssuer is the issuer of service account tokens, an https URL. Tokens of earlier issuers
	// stay valid. Default: the URL of the Service "kubernetes".
	TokenIssuer string
	// SecretTransformer encrypts and decrypts Secrets in the store. Default: none.
	SecretTransformer value.Transformer
	// Preemption lets a pending pod displace pods of lower priority.
	Preemption bool
	// Security contains optional restrictions.
	Security Security
	// EnforcesPolicies is whether NetworkPolicies have an effect. Otherwise the server warns that they have none.
	EnforcesPolicies bool
	// HostIsLoadBalancer is whether the host serves the LoadBalancers without a class. They then get only the node
	// ports that they name.
	HostIsLoadBalancer bool
	// Metrics receives the store's metrics. May be nil.
	Metrics prometheus.Registerer
	// Log receives messages for the operator. Required.
	Log *slog.Logger
}

const (
	defaultListen = "127.0.0.1:6443"
	// shutdownTimeout is how long a stopping server waits for its clients.
	shutdownTimeout = 2 * time.Second
	// dialTimeout is client-go's default for connecting and for keep-alives.
	dialTimeout = 30 * time.Second
)

func (c Config) withDefaults() Config {
	if len(c.Listen) == 0 {
		c.Listen = []string{defaultListen}
	}
	if c.ServiceCIDR == "" {
		c.ServiceCIDR = wellknown.DefaultServiceCIDR
	}
	return c
}

func (c Config) validate() error {
	var errs []error
	for name, field := range map[string]string{"DataDir": c.DataDir, "PKIDir": c.PKIDir, "RunDir": c.RunDir, "NodeName": c.NodeName} {
		if field == "" {
			errs = append(errs, fmt.Errorf("%s is empty", name))
		}
	}
	if host, _, err := net.SplitHostPort(c.Listen[0]); err != nil {
		errs = append(errs, fmt.Errorf("listen address %q: %w", c.Listen[0], err))
	} else if ip := net.ParseIP(host); !ip.IsLoopback() && !ip.IsUnspecified() {
		errs = append(errs, fmt.Errorf("listen address %q: the first must be a loopback IP address, or 0.0.0.0 or :: for all addresses", c.Listen[0]))
	}
	if _, err := netip.ParsePrefix(c.ServiceCIDR); err != nil {
		errs = append(errs, fmt.Errorf("service CIDR: %w", err))
	}
	return errors.Join(errs...)
}

// secondaryRange returns ServiceCIDRIPv6 in upstream's form, where the zero value means none.
func (c Config) secondaryRange() net.IPNet {
	if !c.ServiceCIDRIPv6.IsValid() {
		return net.IPNet{}
	}
	return net.IPNet{IP: c.ServiceCIDRIPv6.Addr().AsSlice(), Mask: net.CIDRMask(c.ServiceCIDRIPv6.Bits(), 128)}
}

// A Server is one embedded API.
type Server struct {
	// ConnectKubelet sets the first two fields. Each may be nil.
	dialKubelet utilnet.DialFunc
	staticPods  claimprotection.StaticPods
	annotatePod PodAnnotator
	// Set by ConnectProvisioner, ConnectPorts and ConnectApplications; may be nil.
	checkClaim binder.ClaimCheck
	admitPorts binder.PortAdmission
	keptPlaces binder.PlaceKeeper
	privileged accounts.PrivilegedWorkloads
	// Set by ConnectCharts; may be nil.
	isManagedRelease func(types.NamespacedName) bool
	// Set by ConnectClaims; may be nil.
	definesClaim ClaimDefinitions
	// Set by ConnectServices; may be nil.
	serviceDefinition ServiceDefinitions
	// Set by ConnectManifests; may be nil.
	revertWarning RevertWarning

	cfg       Config
	log       *slog.Logger
	pki       *pki.Authority
	certs     certificates
	serving   *servingCertificate
	listeners []net.Listener
	ready     chan struct{} // closed by Run

	extensions []Extension
	paths      map[string]http.Handler // see Handle

	// dialed tracks the connections of the clients that this Server configured.
	dialed *clientConns
	// accepted tracks the connections of all clients.
	accepted *clientConns
	// accounts lists the ServiceAccounts that "holdfast kubeconfig" has created.
	accounts    corelisters.ServiceAccountNamespaceLister
	revocations *accounts.Revocations
	guard       *accounts.Guard

	tokens     tokens
	components componentAuth
	heartbeats Heartbeats
	writers    writers

	eventBudgets eventBudgets

	api   atomic.Pointer[api]             // nil until Run has built it
	store atomic.Pointer[etcdstore.Store] // nil while the store is closed
}

// New prepares the certificates and opens the listeners. It starts nothing.
func New(cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("embedded API: %w", err)
	}
	if err := podgates.Set(); err != nil {
		return nil, fmt.Errorf("embedded API: %w", err)
	}

	revocations, err := accounts.ReadRevocations(cfg.PKIDir)
	if err != nil {
		return nil, fmt.Errorf("embedded API: %w", err)
	}

	demoteRoutineErrors()
	setBookmarkInterval()
	s := &Server{
		cfg: cfg, log: cfg.Log, ready: make(chan struct{}), revocations: revocations,
		guard:      accounts.NewGuard(cfg.Security.PodSecurity, cfg.Log),
		dialed:     newClientConns(),
		accepted:   newClientConns(),
		components: newComponentAuth(),
		heartbeats: Heartbeats{Lease: notify.NewReaders(heartbeatTimeout), Node: notify.NewReaders(heartbeatTimeout)},
	}
	if err := s.listen(); err != nil {
		return nil, errors.Join(err, s.Close())
	}

	if err := s.prepareCertificates(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	s.serving = &servingCertificate{leaf: s.certs.serving}
	if cfg.Metrics != nil {
		s.registerMetrics(cfg.Metrics)
	}
	return s, nil
}

// Ready is closed once the API serves, its default objects exist, its authorizer knows them, and
// its controllers have started.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Run serves until ctx is done. It returns after everything that it started has stopped and the
// store is closed. It may be called once.
func (s *Server) Run(ctx context.Context) error {
	store, err := etcdstore.Open(ctx, etcdstore.Config{Dir: s.cfg.DataDir, RunDir: s.cfg.RunDir, HasServed: s.cfg.HasServed, Log: s.log})
	if err != nil {
		return errors.Join(err, s.Close())
	}
	s.store.Store(store)
	err = s.runOn(ctx, store)
	s.store.Store(nil)
	return errors.Join(err, store.Close())
}

// startupGrace is how long a server that is stopped while it starts may take to finish starting.
const startupGrace = 10 * time.Second

// runOn serves from an open store.
func (s *Server) runOn(ctx context.Context, store *etcdstore.Store) error {
	// The server outlives ctx, so that stopping controllers can finish their requests.
	serverCtx, stopServer := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServer()
	a, err := s.newAPI(serverCtx, store)
	if err != nil {
		return errors.Join(err, s.Close())
	}

	controllers, err := s.newControllerManager(a)
	if err != nil {
		return errors.Join(err, a.storages.close(), s.Close())
	}
	a.controllers = controllers
	s.api.Store(a)

	var servers, workers sync.WaitGroup
	defer servers.Wait()
	defer stopServer()
	errs := make(chan error, len(s.listeners)+2) // one for each sender
	servers.Go(func() {
		err := a.run(serverCtx)
		a.storages.flush(ctx, s.log)
		errs <- errors.Join(err, a.storages.close())
	})
	for _, l := range s.listeners[1:] {
		servers.Go(func() { errs <- s.Serve(serverCtx, l) })
	}

	workerCtx, stopWorkers := context.WithCancel(ctx)
	defer workers.Wait()
	defer stopWorkers()
	renewer := pki.NewRenewer(pki.RenewerConfig{
		Authority: s.pki, Renewed: s.applyRenewedCertificates, Interval: s.cfg.RenewalInterval, Log: s.log,
	})
	workers.Go(func() {
		if err := renewer.Run(workerCtx); err != nil {
			errs <- err
		}
	})
	workers.Go(func() {
		if a.waitReady(workerCtx) != nil {
			return
		}
		a.bootstrapped.Store(true)
		workers.Go(func() { s.guard.Run(workerCtx, a.client, a.informers, s.privileged) })
		if err := controllers.Run(workerCtx); err != nil {
			errs <- err
		}
	})
	workers.Go(func() {
		select {
		case <-controllers.Ready():
			s.setReady(store)
			a.openAPI.Run(workerCtx)
		case <-workerCtx.Done():
		}
	})
	storeStopped := make(chan error, 1)
	workers.Go(func() { storeStopped <- store.Run(workerCtx) })
	select {
	case <-ctx.Done():
		if !a.bootstrapped.Load() {
			// Upstream's post-start hooks end the process if they are cancelled.
			starting, cancel := context.WithTimeout(serverCtx, startupGrace)
			defer cancel()
			_ = a.waitReady(starting) // a server that never gets ready is stopped regardless
		}
		return nil
	case err := <-errs:
		return fmt.Errorf("serve the embedded API: %w", err)
	case err := <-storeStopped:
		return err
	}
}

func (s *Server) newControllerManager(a *api) (*manager.Manager, error) {
	return manager.New(manager.Config{
		As: func(program, username string) *rest.Config {
			return s.components.clientConfig(a.loopback, program, username)
		},
		REST: a.loopback, Informers: a.informers, Mapper: a.mapper,
		Usage: a, Preemption: s.cfg.Preemption, AdmitPorts: s.admitPorts, KeptPlaces: s.keptPlaces,
		Node: s.cfg.NodeName, StaticPods: s.staticPods, CheckClaim: s.checkClaim, CA: s.pki, TokenKey: s.tokens.key, Log: s.log,
		APIService: kubernetesservice.Endpoint{
			ClusterIP: s.ServiceIP(), Target: netip.AddrPortFrom(s.cfg.AdvertiseAddress, uint16(s.Port())),
		},
	})
}

// ServiceIP returns the cluster IP of the Service "kubernetes", which is the
// first address of the Service range.
func (s *Server) ServiceIP() netip.Addr {
	return netip.MustParsePrefix(s.cfg.ServiceCIDR).Masked().Addr().Next()
}

func (s *Server) setReady(store *etcdstore.Store) {
	store.SetBootstrapped()
	// Startup leaves more garbage than live data, and an idle process would retain it for minutes.
	debug.FreeOSMemory()
	s.log.Info("the API is ready", "address", s.Address())
	close(s.ready)
}

// Serve serves the API on an additional listener until ctx is done, after waiting for the API to be
// built. The listener's address should be in Config.Names.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	a := s.api.Load()
	if a == nil {
		select {
		case <-s.ready:
			return s.Serve(ctx, l)
		case <-ctx.Done():
			return l.Close()
		}
	}

	info := *a.secure
	info.Listener = s.CloseOnRevocation(l)
	done, _, err := info.Serve(a.handler, shutdownTimeout, ctx.Done())
	if err != nil {
		return errors.Join(fmt.Errorf("serve the API on %s: %w", l.Addr(), err), l.Close())
	}
	<-done
	return nil
}

// ConnectProvisioner sets the check that a claim must pass before it gets a volume. It must be called
// before Run.
func (s *Server) ConnectProvisioner(check binder.ClaimCheck) { s.checkClaim = check }

// ConnectPorts sets what grants a pod its host ports before it is bound. It must be called before Run.
func (s *Server) ConnectPorts(admit binder.PortAdmission) { s.admitPorts = admit }

// ConnectApplications sets what knows the workloads of stopped applications. It must be called before Run.
func (s *Server) ConnectApplications(keeps binder.PlaceKeeper, privileged accounts.PrivilegedWorkloads) {
	s.keptPlaces, s.privileged = keeps, privileged
}
