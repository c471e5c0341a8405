package crdserving

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	crdlisters "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// defaultRetention is how long an unused full handler is retained. Building one for a large
// definition takes some tenths of a second, so it should outlast a controller's usual resync period.
const defaultRetention = 2 * time.Minute

// A Server is upstream's server of custom resources, with schemas that are loaded on demand.
type Server struct {
	*apiextensions.CustomResourceDefinitions

	config    apiextensions.Config // as passed to New; configures the full handlers
	retention time.Duration
	notFound  http.Handler
	lister    crdlisters.CustomResourceDefinitionLister

	mu sync.Mutex
	// definitions are the latest revisions by name. An entry is added before the informer has the
	// object, and removed after.
	definitions map[string]*Definition // guarded by mu
}

// New builds the server. notFound receives the requests that it does not serve. A full handler is
// released after retention without use; 0 means two minutes.
func New(config apiextensions.Config, notFound http.Handler, retention time.Duration) (*Server, error) {
	s := &Server{config: config, retention: cmp.Or(retention, defaultRetention), notFound: notFound, definitions: map[string]*Definition{}}

	config.ExtraConfig.CRDRESTOptionsGetter = withStorageHook(config.ExtraConfig.CRDRESTOptionsGetter, s.borrowCodec)
	config.GenericConfig.LoopbackClientConfig = rest.CopyConfig(config.GenericConfig.LoopbackClientConfig)
	config.GenericConfig.LoopbackClientConfig.Wrap(func(next http.RoundTripper) http.RoundTripper { return statusTransport{next} })
	var err error
	s.CustomResourceDefinitions, err = config.Complete().New(genericapiserver.NewEmptyDelegateWithCustomHandler(notFound))
	if err != nil {
		return nil, err
	}

	crds := s.Informers.Apiextensions().V1().CustomResourceDefinitions()
	s.lister = crds.Lister()
	if err := crds.Informer().SetTransform(s.extractSchemas); err != nil {
		return nil, fmt.Errorf("configure the informer of definitions: %w", err)
	}
	if _, err := crds.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: s.forget}); err != nil {
		return nil, fmt.Errorf("watch definitions: %w", err)
	}
	s.GenericAPIServer.Handler.Director = s.routeWrites(s.GenericAPIServer.Handler.Director)
	return s, nil
}

// Established returns the definitions that are served, sorted by name.
func (s *Server) Established() []*Definition {
	crds, _ := s.lister.List(labels.Everything()) // listing a cache cannot fail
	var established []*Definition
	for _, crd := range crds {
		if d := s.definition(crd.Name); d != nil && apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established) {
			established = append(established, d)
		}
	}
	slices.SortFunc(established, func(a, b *Definition) int { return cmp.Compare(a.Name, b.Name) })
	return established
}

func (s *Server) definition(name string) *Definition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.definitions[name]
}

// extractSchemas moves the schemas of an object that enters the informer into its Definition.
// Upstream's controllers write these objects back only through the status subresource, which ignores
// the spec. The subresource does not ignore metadata, so the metadata is left complete.
func (s *Server) extractSchemas(obj any) (any, error) {
	crd, ok := obj.(*apiextensionsv1.CustomResourceDefinition)
	if !ok {
		return obj, nil
	}

	current := s.definition(crd.Name)
	if current != nil && len(crd.Spec.Versions) > 0 && crd.Spec.Versions[0].Schema == current.placeholder {
		return crd, nil // an informer transforms the objects of a streamed list twice
	}

	d, err := newDefinition(crd)
	if err != nil {
		return nil, err
	}
	hasSameSpec := current != nil && current.uid == d.uid && current.Digest == d.Digest
	if hasSameSpec && equality.Semantic.DeepEqual(current.acceptedNames, d.acceptedNames) {
		d = current
	}

	for i := range crd.Spec.Versions {
		crd.Spec.Versions[i].Schema = d.placeholder
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.definitions[crd.Name] = d
	return crd, nil
}

func (s *Server) forget(obj any) {
	if unknown, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = unknown.Obj
	}
	crd, ok := obj.(*apiextensionsv1.CustomResourceDefinition)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.definitions[crd.Name]; d != nil && d.uid == crd.UID {
		delete(s.definitions, crd.Name)
	}
}

// routeWrites sends each request that may change a custom resource to its full handler. The shared
// handler would store it without validation.
func (s *Server) routeWrites(shared http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, ok := request.RequestInfoFrom(r.Context())
		isCustomResource := ok && info.IsResourceRequest && info.APIGroup != apiextensionsv1.GroupName
		if !isCustomResource || isRead(info.Verb) {
			shared.ServeHTTP(w, r)
			return
		}
		d := s.definition(info.Resource + "." + info.APIGroup)
		if d == nil {
			s.notFound.ServeHTTP(w, r)
			return
		}
		full, err := s.acquire(d)
		if err != nil {
			gv := schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}
			responsewriters.ErrorNegotiated(apierrors.NewInternalError(err), apiextensions.Codecs, gv, w, r)
			return
		}
		full.ServeHTTP(w, r)
	})
}

func isRead(verb string) bool { return verb == "get" || verb == "list" || verb == "watch" }
