package localapi

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"
	_ "time/tzdata" // a CronJob's time zone must not depend on the host's database

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	eventsv1 "k8s.io/api/events/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/registry/generic"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/egressselector"
	serverstorage "k8s.io/apiserver/pkg/server/storage"
	kubeletclient "k8s.io/kubernetes/pkg/kubelet/client"
	admissionregistrationrest "k8s.io/kubernetes/pkg/registry/admissionregistration/rest"
	appsrest "k8s.io/kubernetes/pkg/registry/apps/rest"
	authenticationrest "k8s.io/kubernetes/pkg/registry/authentication/rest"
	authorizationrest "k8s.io/kubernetes/pkg/registry/authorization/rest"
	autoscalingrest "k8s.io/kubernetes/pkg/registry/autoscaling/rest"
	batchrest "k8s.io/kubernetes/pkg/registry/batch/rest"
	certificatesrest "k8s.io/kubernetes/pkg/registry/certificates/rest"
	coordinationrest "k8s.io/kubernetes/pkg/registry/coordination/rest"
	corerest "k8s.io/kubernetes/pkg/registry/core/rest"
	discoveryrest "k8s.io/kubernetes/pkg/registry/discovery/rest"
	eventsrest "k8s.io/kubernetes/pkg/registry/events/rest"
	flowcontrolrest "k8s.io/kubernetes/pkg/registry/flowcontrol/rest"
	networkingrest "k8s.io/kubernetes/pkg/registry/networking/rest"
	noderest "k8s.io/kubernetes/pkg/registry/node/rest"
	policyrest "k8s.io/kubernetes/pkg/registry/policy/rest"
	rbacrest "k8s.io/kubernetes/pkg/registry/rbac/rest"
	resourcerest "k8s.io/kubernetes/pkg/registry/resource/rest"
	schedulingrest "k8s.io/kubernetes/pkg/registry/scheduling/rest"
	storagerest "k8s.io/kubernetes/pkg/registry/storage/rest"
	storagemigrationrest "k8s.io/kubernetes/pkg/registry/storagemigration/rest"
	"k8s.io/kubernetes/pkg/serviceaccount"

	// The groups that are served: each puts its types into upstream's scheme.
	_ "k8s.io/kubernetes/pkg/apis/admissionregistration/install"
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/authentication/install"
	_ "k8s.io/kubernetes/pkg/apis/authorization/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/events/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/node/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/resource/install"
	_ "k8s.io/kubernetes/pkg/apis/scheduling/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"
	_ "k8s.io/kubernetes/pkg/apis/storagemigration/install"
)

const (
	// eventTTL is the default of kube-apiserver's --event-ttl.
	eventTTL = time.Hour
	// repairInterval is how often the addresses and ports of Services are compared with the allocations.
	// Each run writes to the store. With a single API server, only the run at the start after a crash
	// finds anything.
	repairInterval = 12 * time.Hour
	kubeletTimeout = 5 * time.Second
)

// nodePorts is upstream's default range of node ports.
var nodePorts = utilnet.PortRange{Base: 30000, Size: 2768}

// provider creates the storage of one API group.
type provider interface {
	GroupName() string
	NewRESTStorage(serverstorage.APIResourceConfigSource, generic.RESTOptionsGetter) (genericapiserver.APIGroupInfo, error)
}

// servedResources returns the built-in resources that are served. An object that no component here acts on
// gets a warning: see [warnings].
func servedResources() *serverstorage.ResourceConfig {
	c := serverstorage.NewResourceConfig()
	c.EnableVersions(
		corev1.SchemeGroupVersion, authenticationv1.SchemeGroupVersion, authorizationv1.SchemeGroupVersion,
		coordinationv1.SchemeGroupVersion, discoveryv1.SchemeGroupVersion, eventsv1.SchemeGroupVersion,
		nodev1.SchemeGroupVersion, policyv1.SchemeGroupVersion, rbacv1.SchemeGroupVersion,
		schedulingv1.SchemeGroupVersion, storagev1.SchemeGroupVersion, networkingv1.SchemeGroupVersion,
		certificatesv1.SchemeGroupVersion, appsv1.SchemeGroupVersion, batchv1.SchemeGroupVersion,
		autoscalingv1.SchemeGroupVersion, autoscalingv2.SchemeGroupVersion, admissionregistrationv1.SchemeGroupVersion,
		resourcev1.SchemeGroupVersion, storagemigrationv1.SchemeGroupVersion,
		// Only aggregated API servers act on flow control objects. Those servers are not ready until they
		// have listed the objects.
		flowcontrolv1.SchemeGroupVersion,
	)
	c.DisableResources(corev1.SchemeGroupVersion.WithResource("componentstatuses"))
	return c
}

// install adds the built-in groups, the extensions and the post-start hooks.
func (s *Server) install(server *genericapiserver.GenericAPIServer, cfg *genericapiserver.Config, factory serverstorage.StorageFactory, a *api) error {
	core, err := s.coreProvider(cfg, factory, a)
	if err != nil {
		return err
	}

	info, err := core.NewRESTStorage(cfg.MergedResourceConfig, cfg.RESTOptionsGetter)
	if err != nil {
		return fmt.Errorf("create the storage of the core group: %w", err)
	}

	s.cfg.allowOwnKubelet(info.VersionedResourcesStorageMap[corev1.SchemeGroupVersion.Version])
	if err := server.InstallLegacyAPIGroup(genericapiserver.DefaultLegacyAPIPrefix, &info); err != nil {
		return fmt.Errorf("install the core group: %w", err)
	}

	groups, err := otherGroups(cfg, a)
	if err != nil {
		return err
	}
	if err := server.InstallAPIGroups(groups...); err != nil {
		return fmt.Errorf("install the API groups: %w", err)
	}

	compactGroups(append(groups, &info))
	shareParameters(server.Handler.GoRestfulContainer)
	for _, e := range s.extensions {
		installExtension(server, e)
	}

	for path, h := range s.paths {
		server.Handler.NonGoRestfulMux.Handle(path, h)
		server.Handler.NonGoRestfulMux.UnlistedHandlePrefix(path+"/", h)
	}
	if err := s.tokens.installDiscovery(server); err != nil {
		return err
	}
	return s.addHooks(server, core, a)
}

// otherGroups creates the storage of the built-in groups other than core.
func otherGroups(cfg *genericapiserver.Config, a *api) ([]*genericapiserver.APIGroupInfo, error) {
	authz := cfg.Authorization.Authorizer
	var groups []*genericapiserver.APIGroupInfo
	for _, p := range []provider{
		admissionregistrationrest.RESTStorageProvider{Authorizer: authz, DiscoveryClient: a.client.Discovery()},
		appsrest.StorageProvider{},
		authenticationrest.RESTStorageProvider{Authenticator: cfg.Authentication.Authenticator, APIAudiences: cfg.Authentication.APIAudiences},
		authorizationrest.RESTStorageProvider{Authorizer: authz, RuleResolver: cfg.RuleResolver},
		autoscalingrest.RESTStorageProvider{},
		batchrest.RESTStorageProvider{},
		certificatesrest.RESTStorageProvider{Authorizer: authz},
		coordinationrest.RESTStorageProvider{},
		discoveryrest.StorageProvider{},
		flowcontrolrest.RESTStorageProvider{},
		networkingrest.RESTStorageProvider{},
		noderest.RESTStorageProvider{},
		policyrest.RESTStorageProvider{},
		rbacrest.RESTStorageProvider{Authorizer: authz},
		resourcerest.RESTStorageProvider{NamespaceClient: a.client.CoreV1().Namespaces(), Authorizer: authz},
		schedulingrest.RESTStorageProvider{},
		storagerest.RESTStorageProvider{},
		storagemigrationrest.RESTStorageProvider{},
		eventsrest.RESTStorageProvider{TTL: eventTTL},
	} {
		info, err := p.NewRESTStorage(cfg.MergedResourceConfig, cfg.RESTOptionsGetter)
		if err != nil {
			return nil, fmt.Errorf("create the storage of group %s: %w", p.GroupName(), err)
		}
		groups = append(groups, &info)
	}
	return groups, nil
}

// coreGroup is upstream's provider of the core group, whose type is unexported.
type coreGroup interface {
	provider
	genericapiserver.PostStartHookProvider
}

func (s *Server) coreProvider(cfg *genericapiserver.Config, factory serverstorage.StorageFactory, a *api) (coreGroup, error) {
	issuer, err := serviceaccount.JWTTokenGenerator(s.tokens.issuer, s.tokens.key)
	if err != nil {
		return nil, fmt.Errorf("create the token issuer: %w", err)
	}

	_, services, err := net.ParseCIDR(s.cfg.ServiceCIDR)
	if err != nil {
		return nil, fmt.Errorf("service CIDR: %w", err)
	}

	core, err := corerest.New(corerest.Config{
		GenericConfig: corerest.GenericConfig{
			StorageFactory:        factory,
			EventTTL:              eventTTL,
			LoopbackClientConfig:  a.loopback,
			ServiceAccountIssuer:  issuer,
			ExtendExpiration:      true, // as kube-apiserver: old clients do not reload tokens
			MaxExtendedExpiration: maxTokenLifetime,
			APIAudiences:          cfg.Authentication.APIAudiences,
			Informers:             a.informers,
		},
		Proxy: corerest.ProxyConfig{Transport: proxyTransport(), KubeletClientConfig: s.kubeletClient()},
		Services: corerest.ServicesConfig{
			ClusterIPRange: *services, SecondaryClusterIPRange: s.cfg.secondaryRange(),
			NodePortRange: nodePorts, IPRepairInterval: repairInterval,
		},
		EndpointSliceGetter: a.endpointSlices,
		Authorizer:          cfg.Authorization.Authorizer,
	}, cfg.Authorization.Authorizer)
	if err != nil {
		return nil, fmt.Errorf("create the core group: %w", err)
	}
	return core, nil
}

// kubeletClient configures requests to the kubelet, such as for logs and exec. The port in the
// Node's status overrides the default.
func (s *Server) kubeletClient() kubeletclient.KubeletClientConfig {
	toKubelet := s.certs.toKubelet.Pair()
	var lookup egressselector.Lookup
	if s.dialKubelet != nil {
		lookup = func(egressselector.NetworkContext) (utilnet.DialFunc, error) { return s.dialKubelet, nil }
	}
	return kubeletclient.KubeletClientConfig{
		Port: 10250,
		PreferredAddressTypes: []string{
			string(corev1.NodeInternalIP), string(corev1.NodeHostName), string(corev1.NodeExternalIP),
		},
		TLSClientConfig: kubeletclient.KubeletTLSConfig{
			CertFile: toKubelet.CertFile, KeyFile: toKubelet.KeyFile, CAFile: s.pki.CertFile(),
		},
		HTTPTimeout: kubeletTimeout, Lookup: lookup,
	}
}

// proxyTransport carries the proxy subresources of pods, services and nodes. As upstream, it
// verifies no certificate, because the name to expect in a pod's certificate is unknown.
func proxyTransport() *http.Transport {
	return utilnet.SetTransportDefaults(&http.Transport{
		DialContext:     (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		Proxy:           http.ProxyURL(nil), // the pods are on this host
	})
}
