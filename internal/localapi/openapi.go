package localapi

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	crdlisters "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/apimachinery/pkg/labels"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	openapinamer "k8s.io/apiserver/pkg/endpoints/openapi"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/apiserver/pkg/util/openapi"
	aggregatorscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"
	openapicommon "k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/spec3"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	generatedopenapi "k8s.io/kubernetes/pkg/generated/openapi"
)

// openAPIRetention is how long a document stays in memory after its last use.
// Rebuilding it takes under a second.
const openAPIRetention = time.Minute

type crdList = []*apiextensionsv1.CustomResourceDefinition

// A configuration holds the schemas of all types, so one is created for each
// use and not retained.

func openAPIV2Config() *openapicommon.Config {
	c := genericapiserver.DefaultOpenAPIConfig(openAPIDefinitions(), openAPINamer())
	c.Info.Title, c.Info.Version = "Kubernetes", KubernetesVersion
	return c
}

func openAPIV3Config() *openapicommon.OpenAPIV3Config {
	c := genericapiserver.DefaultOpenAPIV3Config(openAPIDefinitions(), openAPINamer())
	c.Info.Title, c.Info.Version = "Kubernetes", KubernetesVersion
	return c
}

func openAPINamer() *openapinamer.DefinitionNamer {
	return openapinamer.NewDefinitionNamer(legacyscheme.Scheme, apiextensions.Scheme, aggregatorscheme.Scheme)
}

func openAPIDefinitions() openapicommon.GetOpenAPIDefinitions {
	return openapi.GetOpenAPIDefinitionsWithoutDisabledFeatures(generatedopenapi.GetOpenAPIDefinitions)
}

// installOpenAPI serves the OpenAPI documents of the three servers and of the
// extensions. Upstream builds them at startup and retains them, which is half
// of a small server's memory. Here they are built on request, such as for
// kubectl apply or explain, and dropped when idle.
func (s *Server) installOpenAPI(builtin, front *genericapiserver.GenericAPIServer, custom *apiextensions.CustomResourceDefinitions) {
	b := openAPIBuilder{routes: restful.NewContainer(), extensions: s.extensions, log: s.log}
	seen := map[string]bool{} // each server has /version
	for _, server := range []*genericapiserver.GenericAPIServer{builtin, front, custom.GenericAPIServer} {
		for _, service := range server.Handler.GoRestfulContainer.RegisteredWebServices() {
			if !seen[service.RootPath()] {
				seen[service.RootPath()] = true
				b.routes.Add(service)
			}
		}
	}
	crds := custom.Informers.Apiextensions().V1().CustomResourceDefinitions().Lister()
	v2, v3 := &lazyDocument{build: b.buildV2, crds: crds}, &lazyDocument{build: b.buildV3, crds: crds}
	paths := builtin.Handler.NonGoRestfulMux
	paths.Handle("/openapi/v2", v2)
	paths.Handle("/openapi/v3", v3)
	paths.UnlistedHandlePrefix("/openapi/v3/", v3)
}

// An openAPIDocument serves one version of OpenAPI.
type openAPIDocument struct {
	http.Handler

	// setCRDs replaces the part that describes custom resources.
	setCRDs func(crdList)
}

type openAPIBuilder struct {
	routes     *restful.Container
	extensions []Extension
	log        *slog.Logger
}

func (b openAPIBuilder) buildV2() *openAPIDocument {
	m := mux.NewPathRecorderMux("openapi-v2")
	service, static := routes.OpenAPI{Config: openAPIV2Config()}.InstallV2(b.routes, m)
	for _, e := range b.extensions {
		var extension spec.Swagger
		utilruntime.Must(json.Unmarshal(e.OpenAPIV2(), &extension))
		maps.Copy(static.Paths.Paths, extension.Paths.Paths)
		maps.Copy(static.Definitions, extension.Definitions)
	}
	return &openAPIDocument{m, func(crds crdList) {
		var specs []*spec.Swagger
		b.forEachVersion(crds, func(crd *apiextensionsv1.CustomResourceDefinition, version string) error {
			one, err := builder.BuildOpenAPIV2(crd, version, builder.Options{V2: true, IncludeSelectableFields: true})
			if err == nil {
				one.Definitions = handler.PruneDefaults(one.Definitions) // as in the static part, or they conflict
				specs = append(specs, one)
			}
			return err
		})
		merged, err := builder.MergeSpecs(static, specs...)
		if err != nil {
			b.log.Warn("cannot publish the OpenAPI schemas of custom resources", "err", err)
			merged = static
		}
		utilruntime.Must(service.UpdateSpec(merged))
	}}
}

func (b openAPIBuilder) buildV3() *openAPIDocument {
	m := mux.NewPathRecorderMux("openapi-v3")
	service := routes.OpenAPI{V3Config: openAPIV3Config()}.InstallV3(b.routes, m)
	for _, e := range b.extensions {
		for path, data := range e.OpenAPIV3() {
			var extension spec3.OpenAPI
			utilruntime.Must(json.Unmarshal(data, &extension))
			service.UpdateGroupVersion(path, &extension)
		}
	}
	var published []string
	return &openAPIDocument{m, func(crds crdList) {
		specs := map[string][]*spec3.OpenAPI{}
		b.forEachVersion(crds, func(crd *apiextensionsv1.CustomResourceDefinition, version string) error {
			one, err := builder.BuildOpenAPIV3(crd, version, builder.Options{IncludeSelectableFields: true})
			if path := "apis/" + crd.Spec.Group + "/" + version; err == nil {
				specs[path] = append(specs[path], one)
			}
			return err
		})
		for _, path := range published {
			if specs[path] == nil {
				service.DeleteGroupVersion(path)
			}
		}
		published = slices.Collect(maps.Keys(specs))
		for path, list := range specs {
			merged, err := builder.MergeSpecsV3(list...)
			if err != nil {
				b.log.Warn("cannot publish the OpenAPI schemas of custom resources", "path", path, "err", err)
				continue
			}
			service.UpdateGroupVersion(path, merged)
		}
	}}
}

// forEachVersion calls add for each served version. One bad schema does not
// keep the others from being published.
func (b openAPIBuilder) forEachVersion(crds crdList, add func(crd *apiextensionsv1.CustomResourceDefinition, version string) error) {
	for _, crd := range crds {
		for _, v := range crd.Spec.Versions {
			if !v.Served {
				continue
			}
			if err := add(crd, v.Name); err != nil {
				b.log.Warn("cannot publish the OpenAPI schema of a custom resource", "object", crd.Name, "err", err)
			}
		}
	}
}

// A lazyDocument is built on request and dropped after openAPIRetention without
// one.
type lazyDocument struct {
	build func() *openAPIDocument
	crds  crdlisters.CustomResourceDefinitionLister

	mu        sync.Mutex       // guards the fields below
	document  *openAPIDocument // nil: not built
	described crdList          // the definitions in document
	expiry    *time.Timer
}

func (l *lazyDocument) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	l.current().ServeHTTP(w, r)
}

func (l *lazyDocument) current() http.Handler {
	l.mu.Lock()
	defer l.mu.Unlock()
	crds, _ := l.crds.List(labels.Everything()) // listing a cache cannot fail
	crds = slices.DeleteFunc(crds, func(crd *apiextensionsv1.CustomResourceDefinition) bool {
		return !apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established)
	})
	slices.SortFunc(crds, func(a, b *apiextensionsv1.CustomResourceDefinition) int { return cmp.Compare(a.Name, b.Name) })
	// The informer replaces an object when it changes, so pointers can be compared.
	outdated := l.document == nil || !slices.Equal(crds, l.described)
	if l.document == nil {
		l.document = l.build()
	}
	if outdated {
		l.document.setCRDs(crds)
		l.described = crds
	}
	if l.expiry == nil {
		l.expiry = time.AfterFunc(openAPIRetention, l.drop)
	} else {
		l.expiry.Reset(openAPIRetention)
	}
	return l.document
}

func (l *lazyDocument) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.document, l.described = nil, nil
	debug.FreeOSMemory() // an idle process would retain the memory for minutes
}
