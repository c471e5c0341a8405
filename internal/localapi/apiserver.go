package localapi

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/emicklei/go-restful/v3"
	apiextensionslisters "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/apiserver/pkg/server/filters"
	"k8s.io/apiserver/pkg/util/proxy"
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	aggregator "k8s.io/kube-aggregator/pkg/apiserver"
	apiservicelisters "k8s.io/kube-aggregator/pkg/client/listers/apiregistration/v1"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"k8s.io/kubernetes/pkg/capabilities"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/manager"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/localapi/openapidoc"
)

const (
	// informerResync is the resync period of kube-apiserver's shared informers.
	informerResync = 10 * time.Minute
	// readyPollInterval is how often startup checks a condition that it waits for.
	readyPollInterval = 10 * time.Millisecond
)

// An api is the chain of API servers that kube-apiserver consists of, with the
// clients and informers that they share:
//
//	aggregator (APIServices) -> built-in groups and extensions -> custom resources
//
// Only the first listens. Each delegates the requests that it does not serve.
type api struct {
	handler http.Handler
	run     func(context.Context) error
	secure  *genericapiserver.SecureServingInfo
	stop    <-chan struct{} // closed when the server stops

	// loopback configures the server's own clients, which are in group system:masters.
	loopback   *rest.Config
	client     *kubernetes.Clientset
	informers  informers.SharedInformerFactory
	mapper     meta.ResettableRESTMapper
	storages   *storages
	authorizer authorizer.UnconditionalAuthorizer
	// controllers is set before the server runs.
	controllers *manager.Manager

	// routes are the routes of the built-in kinds.
	routes  []*restful.WebService
	openAPI *openapidoc.Service

	endpointSlices proxy.EndpointSliceGetter
	// services resolves the Service of a webhook or an APIService to one of its
	// pods, so that neither depends on Service routing.
	services    webhook.ServiceResolver
	apiServices apiservicelisters.APIServiceLister

	definitions  apiextensionslisters.CustomResourceDefinitionLister
	customStatus *customstatus.Reader

	// bootstrapped is set once the server is ready, before any controller runs.
	bootstrapped atomic.Bool
}

// newAPI builds the API servers on the store. The caller closes a.storages
// after the servers have stopped.
func (s *Server) newAPI(ctx context.Context, store *etcdstore.Store) (*api, error) {
	// Without this, validation rejects privileged containers.
	capabilities.Setup(true, 0)

	a := &api{stop: ctx.Done(), loopback: s.loopbackConfig()}
	var err error
	a.secure, err = s.secureServing()
	if err != nil {
		return nil, err
	}
	a.client, err = kubernetes.NewForConfig(a.loopback)
	if err != nil {
		return nil, fmt.Errorf("create the loopback client: %w", err)
	}

	a.informers = serverInformers{
		informers.NewSharedInformerFactoryWithOptions(a.client, informerResync, informers.WithTransform(dropManagedFields)), a.stop,
	}
	a.mapper = restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(a.client.Discovery()))
	a.endpointSlices, err = proxy.NewEndpointSliceIndexerGetter(a.informers.Discovery().V1().EndpointSlices())
	if err != nil {
		return nil, fmt.Errorf("index EndpointSlices: %w", err)
	}

	a.services = aggregator.NewEndpointServiceResolver(a.informers.Core().V1().Services().Lister(), a.endpointSlices)
	a.storages = newStorages(store, s.cfg.SecretTransformer, &s.writers)
	a.customStatus = customstatus.NewReader(a.storages.usage.store, etcdstore.KeyPrefix, a.storages.usage.writeCount)
	if err := s.buildChain(a); err != nil {
		return nil, errors.Join(err, a.storages.close())
	}
	return a, nil
}

// buildChain builds the three servers, the last of the chain first.
func (s *Server) buildChain(a *api) error {
	cfg := s.genericConfig(a)
	factory, err := a.storages.configure(cfg)
	if err != nil {
		return err
	}
	if err := s.configureAuthentication(cfg, a); err != nil {
		return err
	}

	if err := s.configureAuthorization(cfg, a.informers); err != nil {
		return err
	}
	a.authorizer = cfg.Authorization.Authorizer
	if err := s.enforceRevocations(cfg, a); err != nil {
		return err
	}
	s.awaitHeartbeats(cfg)
	s.identifyRequesters(cfg)
	if err := s.configureAdmission(cfg, a); err != nil {
		return err
	}

	custom, err := s.newCustomResourceServer(*cfg, a)
	if err != nil {
		return fmt.Errorf("create the server of custom resources: %w", err)
	}

	builtinConfig := *cfg // Complete modifies it
	builtin, err := builtinConfig.Complete(a.informers).New("holdfast", custom.GenericAPIServer)
	if err != nil {
		return fmt.Errorf("create the API server: %w", err)
	}
	if err := s.install(builtin, &builtinConfig, factory, a); err != nil {
		return err
	}

	// The aggregator is the front of the chain: the server that listens.
	front, err := s.newAggregator(*cfg, a, builtin, custom.CustomResourceDefinitions)
	if err != nil {
		return fmt.Errorf("create the API aggregator: %w", err)
	}

	// The schemas of all types (6 MiB) were needed only to install the groups. The
	// map is cleared too, because upstream retains a reference to it.
	clear(cfg.OpenAPIV3Config.Definitions)
	cfg.OpenAPIV3Config.Definitions = nil
	if err := s.installOpenAPI(a, builtin, front, custom); err != nil {
		return fmt.Errorf("serve OpenAPI: %w", err)
	}

	front.ShutdownTimeout = shutdownTimeout
	a.handler = front.Handler
	a.run = front.PrepareRun().RunWithContext
	return nil
}

// genericConfig returns the configuration that the servers share, without
// storage, authentication, authorization and admission.
func (s *Server) genericConfig(a *api) *genericapiserver.Config {
	cfg := genericapiserver.NewConfig(legacyscheme.Codecs)
	cfg.EffectiveVersion = effectiveVersion()
	cfg.SecureServing = a.secure
	cfg.LoopbackClientConfig = a.loopback
	cfg.ExternalAddress = s.Address()
	cfg.EnableProfiling = false
	cfg.BuildHandlerChainFunc = s.handlerChain
	cfg.AuditBackend = s.cfg.Security.Audit
	cfg.AuditPolicyRuleEvaluator = s.cfg.Security.AuditPolicy
	cfg.ShutdownWatchTerminationGracePeriod = shutdownTimeout / 2
	cfg.StorageObjectCountTracker = nil // feeds priority and fairness, which one node does not need
	cfg.MergedResourceConfig = servedResources()
	cfg.AggregatedDiscoveryGroupManager = aggregated.NewResourceManager("apis")
	cfg.LongRunningFunc = filters.BasicLongRunningRequestCheck(
		sets.NewString("watch", "proxy"),
		sets.NewString("attach", "exec", "proxy", "log", "portforward"),
	)
	cfg.SkipOpenAPIInstallation = true // see installOpenAPI
	cfg.OpenAPIV3Config = openAPIV3Config()
	return cfg
}

// handlerChain is upstream's chain of filters, in which limitInFlight replaces the limit of concurrent requests.
func (s *Server) handlerChain(api http.Handler, cfg *genericapiserver.Config) http.Handler {
	unlimited := *cfg
	unlimited.MaxRequestsInFlight = 0
	unlimited.MaxMutatingRequestsInFlight = 0
	return genericapiserver.DefaultBuildHandlerChain(limitInFlight(warnOfMetricsServer(api), cfg, s.isOwnRequest), &unlimited)
}

func (s *Server) secureServing() (*genericapiserver.SecureServingInfo, error) {
	ca, err := dynamiccertificates.NewStaticCAContent("client-ca", s.pki.CertPEM())
	if err != nil {
		return nil, fmt.Errorf("load the CA certificate: %w", err)
	}
	return &genericapiserver.SecureServingInfo{
		Listener:      s.CloseOnRevocation(s.listeners[0]),
		Cert:          s.serving,
		ClientCA:      ca,
		MinTLSVersion: s.cfg.Security.MinTLSVersion,
		CipherSuites:  s.cfg.Security.CipherSuites,
	}, nil
}

// loopbackConfig is the client configuration of the server's own components.
// The token never leaves the process.
func (s *Server) loopbackConfig() *rest.Config {
	return &rest.Config{
		Host:               "https://" + s.Address(),
		BearerToken:        rand.Text(),
		TLSClientConfig:    rest.TLSClientConfig{CAData: s.pki.CertPEM()},
		QPS:                -1, // no rate limit within one process
		DisableCompression: true,
		ContentConfig:      protobufContentConfig(),
		WarningHandler:     rest.NoWarnings{},
	}
}

// protobufContentConfig prefers protobuf to JSON, because it is cheaper for client and server.
func protobufContentConfig() rest.ContentConfig {
	return rest.ContentConfig{
		ContentType:        runtime.ContentTypeProtobuf,
		AcceptContentTypes: runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON,
	}
}

// serverInformers runs informers until the server stops, whichever component
// starts them. An informer cannot be restarted, so if it stopped with its first
// user, such as an admission policy, the next user would get a dead informer.
type serverInformers struct {
	informers.SharedInformerFactory

	stop <-chan struct{}
}

func (f serverInformers) Start(<-chan struct{})            { f.SharedInformerFactory.Start(f.stop) }
func (f serverInformers) StartWithContext(context.Context) { f.SharedInformerFactory.Start(f.stop) }

// dropManagedFields removes what no informer here reads and what makes up most
// of a small object.
func dropManagedFields(obj any) (any, error) {
	if accessor, err := meta.Accessor(obj); err == nil {
		accessor.SetManagedFields(nil)
	}
	return obj, nil
}

// waitReady waits until /readyz succeeds or ctx is done.
func (a *api) waitReady(ctx context.Context) error {
	return wait.PollUntilContextCancel(ctx, 2*readyPollInterval, true, func(ctx context.Context) (bool, error) {
		var status int
		a.client.RESTClient().Get().AbsPath("/readyz").Do(ctx).StatusCode(&status)
		return status == http.StatusOK, nil
	})
}
