package localapi

import (
	"context"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensionsv1beta1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1beta1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	genericfilters "k8s.io/apiserver/pkg/endpoints/filters"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/notfoundhandler"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
)

// newCustomResourceServer builds the server of CustomResourceDefinitions and
// their objects from a copy of the shared configuration.
func (s *Server) newCustomResourceServer(cfg genericapiserver.Config, a *api) (*crdserving.Server, error) {
	cfg.MergedResourceConfig = apiextensions.DefaultAPIResourceConfigSource()
	// Definitions are stored as v1beta1, as upstream: it has one copy of a schema
	// that all versions share.
	cfg.RESTOptionsGetter = a.storages.withCodec(apiextensions.Codecs.LegacyCodec(apiextensionsv1beta1.SchemeGroupVersion, apiextensionsv1.SchemeGroupVersion))
	config := apiextensions.Config{
		GenericConfig: &genericapiserver.RecommendedConfig{Config: cfg, SharedInformerFactory: a.informers},
		ExtraConfig: apiextensions.ExtraConfig{
			CRDRESTOptionsGetter: a.storages.withCodec(unstructured.UnstructuredJSONScheme),
			MasterCount:          1,
			ServiceResolver:      a.services,
			AuthResolverWrapper:  bypassProxy,
		},
	}
	// A request for an unknown path is answered with 503 rather than 404 until the
	// definitions are loaded. The garbage collector takes 404 as a deleted owner.
	notFound := notfoundhandler.New(cfg.Serializer, genericfilters.NoMuxAndDiscoveryIncompleteKey)
	return crdserving.New(config, notFound, s.cfg.SchemaRetention)
}

// CustomResources returns the status of the custom resources that may be problems. It
// loads no schema. The server must be ready.
func (s *Server) CustomResources(ctx context.Context) ([]customstatus.Resource, error) {
	a := s.api.Load()
	definitions, err := a.definitions.List(labels.Everything())
	if err != nil {
		return nil, err
	}
	var resources []schema.GroupResource
	for _, d := range definitions {
		resources = append(resources, schema.GroupResource{Group: d.Spec.Group, Resource: d.Spec.Names.Plural})
	}
	return a.customStatus.Read(ctx, resources)
}
