package localapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"
	genericapiserver "k8s.io/apiserver/pkg/server"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	aggregator "k8s.io/kube-aggregator/pkg/apiserver"
	aggregatorscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"
	apiregistrationclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset/typed/apiregistration/v1"
	apiservicelisters "k8s.io/kube-aggregator/pkg/client/listers/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"
	"k8s.io/kubernetes/pkg/controlplane/controller/clusterauthenticationtrust"
	"k8s.io/kubernetes/pkg/controlplane/controller/crdregistration"
)

// Priorities order API groups in discovery, and so decide which group a
// resource name means if several have it. Custom resources have 1000.
const (
	builtinPriority = 17000
	// extensionPriority is that of metrics-server's APIService.
	extensionPriority = 100
	// versionPriority is the same for all versions, which sorts them by name.
	versionPriority = 15
)

// registrationWorkers is upstream's default.
const registrationWorkers = 5

// frontProxyUser is the name by which aggregated API servers know this one.
const frontProxyUser = "front-proxy-client"

// newAggregator builds the first server of the chain from a copy of the shared
// configuration. It serves APIServices, proxies to the servers that they name,
// and lists all groups.
func (s *Server) newAggregator(
	cfg genericapiserver.Config, a *api, builtin *genericapiserver.GenericAPIServer, custom *apiextensions.CustomResourceDefinitions,
) (*genericapiserver.GenericAPIServer, error) {
	cfg.MergedResourceConfig = aggregator.DefaultAPIResourceConfigSource()
	cfg.RESTOptionsGetter = a.storages.withCodec(aggregatorscheme.Codecs.LegacyCodec(apiregistrationv1.SchemeGroupVersion))
	credentials := s.certs.frontProxy.Pair()
	config := aggregator.Config{
		GenericConfig: &genericapiserver.RecommendedConfig{Config: cfg, SharedInformerFactory: a.informers},
		ExtraConfig: aggregator.ExtraConfig{
			ProxyClientCertFile: credentials.CertFile, ProxyClientKeyFile: credentials.KeyFile,
			ProxyTransport: proxyTransport(), ServiceResolver: a.services, RejectForwardingRedirects: true,
		},
	}
	server, err := config.Complete().NewWithDelegate(builtin)
	if err != nil {
		return nil, err
	}
	apiServices := server.APIRegistrationInformers.Apiregistration().V1().APIServices()
	a.apiServices = apiServices.Lister()
	client, err := apiregistrationclient.NewForConfig(a.loopback)
	if err != nil {
		return nil, err
	}

	registration := autoregister.NewAutoRegisterController(apiServices, client)
	local := s.localAPIServices(builtin)
	names := sets.New[string]()
	for _, service := range local {
		names.Insert(service.Name)
		registration.AddAPIServiceToSyncOnStart(service)
		cfg.AggregatedDiscoveryGroupManager.SetGroupVersionPriority(metav1.GroupVersion{Group: service.Spec.Group, Version: service.Spec.Version},
			int(service.Spec.GroupPriorityMinimum), versionPriority)
	}
	// A deleted local APIService is created again. Upstream's registration could sync the local
	// APIServices continuously, but it would then undo a user's replacement.
	defaults := newRestorer(s.log, func(ctx context.Context) error { return ensureAPIServices(ctx, client, a.apiServices, local) })
	if err := defaults.watch(apiServices.Informer(), names); err != nil {
		return nil, err
	}
	crds := custom.Informers.Apiextensions().V1().CustomResourceDefinitions()
	a.definitions = crds.Lister()
	crdRegistration := crdregistration.NewCRDRegistrationController(crds, registration)
	trust := clusterauthenticationtrust.NewClusterAuthenticationTrustController(authenticationInfo(a), a.client)

	// Upstream's server owns the goroutines of post-start hooks and stops them
	// through their context.
	return server.GenericAPIServer, server.GenericAPIServer.AddPostStartHook("register-api-services", func(ctx genericapiserver.PostStartHookContext) error {
		go trust.Run(ctx, 1)
		go defaults.run(ctx)
		go forgetDeletedCRDs(ctx, crds, s.log)
		go crdRegistration.Run(1, ctx.Done())
		go func() {
			// If it started earlier, the registration would delete the APIServices of custom resources.
			crdRegistration.WaitForInitialSync()
			registration.Run(registrationWorkers, ctx.Done())
		}()
		// Wait for the local APIServices, without which unaggregated discovery is incomplete. The wait
		// fails only if the server stops. That error is dropped, because a hook's error would end the
		// process.
		_ = wait.PollUntilContextCancel(ctx, readyPollInterval, true, func(context.Context) (bool, error) {
			if s.Shortage() != nil && apiServices.Informer().HasSynced() {
				return true, nil // the store may reject the APIServices that a new release adds
			}
			isMissing := func(service *apiregistrationv1.APIService) bool {
				_, err := a.apiServices.Get(service.Name)
				return err != nil
			}
			return !slices.ContainsFunc(local, isMissing), nil
		})
		return nil
	})
}

// ensureAPIServices creates the services that do not exist.
func ensureAPIServices(
	ctx context.Context, client apiregistrationclient.APIServicesGetter, existing apiservicelisters.APIServiceLister, services []*apiregistrationv1.APIService,
) error {
	var errs []error
	for _, service := range services {
		if _, err := existing.Get(service.Name); err == nil {
			continue
		}
		service = service.DeepCopy()
		service.Labels = map[string]string{autoregister.AutoRegisterManagedLabel: "onstart"}
		_, err := client.APIServices().Create(ctx, service, metav1.CreateOptions{})
		errs = append(errs, ignoreExists("APIService "+service.Name, err))
	}
	return errors.Join(errs...)
}

// localAPIServices returns an APIService for each group version that this
// process serves, except those of custom resources.
func (s *Server) localAPIServices(builtin *genericapiserver.GenericAPIServer) []*apiregistrationv1.APIService {
	services := []*apiregistrationv1.APIService{localAPIService("", "v1", builtinPriority)}
	for _, path := range builtin.ListedPaths() {
		// A group version has the path /apis/GROUP/VERSION.
		if parts := strings.Split(path, "/"); len(parts) == 4 && parts[1] == "apis" {
			services = append(services, localAPIService(parts[2], parts[3], builtinPriority))
		}
	}
	for _, e := range s.extensions {
		for _, group := range e.Groups() {
			for _, v := range group.Versions {
				services = append(services, localAPIService(group.Name, v.Version, extensionPriority))
			}
		}
	}
	return services
}

func localAPIService(group, version string, priority int32) *apiregistrationv1.APIService {
	return &apiregistrationv1.APIService{
		ObjectMeta: metav1.ObjectMeta{Name: version + "." + group},
		Spec:       apiregistrationv1.APIServiceSpec{Group: group, Version: version, GroupPriorityMinimum: priority, VersionPriority: versionPriority},
	}
}

// authenticationInfo is the content of the ConfigMap
// kube-system/extension-apiserver-authentication, which tells aggregated API
// servers whose identity headers to trust.
func authenticationInfo(a *api) clusterauthenticationtrust.ClusterAuthenticationInfo {
	return clusterauthenticationtrust.ClusterAuthenticationInfo{
		ClientCA:        a.secure.ClientCA,
		RequestHeaderCA: a.secure.ClientCA,
		// The same CA signs the certificates of all clients. Without this restriction to one name, any
		// client could set the identity headers.
		RequestHeaderAllowedNames:        headerrequest.StaticStringSlice{frontProxyUser},
		RequestHeaderUsernameHeaders:     headerrequest.StaticStringSlice{"X-Remote-User"},
		RequestHeaderUIDHeaders:          headerrequest.StaticStringSlice{"X-Remote-Uid"},
		RequestHeaderGroupHeaders:        headerrequest.StaticStringSlice{"X-Remote-Group"},
		RequestHeaderExtraHeaderPrefixes: headerrequest.StaticStringSlice{"X-Remote-Extra-"},
	}
}

// InUse implements manager.Usage. The objects of an aggregated API server are
// not in the store, so its resources always count as in use.
func (a *api) InUse(ctx context.Context, resource schema.GroupResource) (bool, error) {
	if isAggregated, err := a.isAggregated(resource); isAggregated || err != nil {
		return isAggregated, err
	}
	return a.storages.usage.inUse(ctx, resource)
}

func (a *api) isAggregated(resource schema.GroupResource) (bool, error) {
	services, err := a.apiServices.List(labels.Everything())
	if err != nil {
		return false, fmt.Errorf("list APIServices: %w", err)
	}
	return slices.ContainsFunc(services, func(s *apiregistrationv1.APIService) bool {
		return s.Spec.Service != nil && s.Spec.Group == resource.Group
	}), nil
}

// Changed implements manager.Usage.
func (a *api) Changed() <-chan struct{} { return a.storages.usage.nextChange() }

// APIServices returns the cached APIServices, which must not be modified. The server must be ready.
func (s *Server) APIServices() ([]*apiregistrationv1.APIService, error) {
	return s.api.Load().apiServices.List(labels.Everything())
}
