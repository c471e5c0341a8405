package localapi

import (
	"fmt"
	"net/http"
	"os"

	"github.com/emicklei/go-restful/v3"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	openapinamer "k8s.io/apiserver/pkg/endpoints/openapi"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/openapi"
	"k8s.io/client-go/tools/cache"
	aggregatorscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"
	openapicommon "k8s.io/kube-openapi/pkg/common"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	generatedopenapi "k8s.io/kubernetes/pkg/generated/openapi"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
	"github.com/holdfast-dev/holdfast/internal/localapi/openapidoc"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// openAPIV2Config returns a new configuration. A configuration contains the schemas of all types, so it
// is created for each use and not retained.

func openAPIV2Config() *openapicommon.Config {
	c := genericapiserver.DefaultOpenAPIConfig(openAPIDefinitions(), openAPINamer())
	c.Info.Title = "Kubernetes"
	c.Info.Version = KubernetesVersion
	return c
}

func openAPIV3Config() *openapicommon.OpenAPIV3Config {
	c := genericapiserver.DefaultOpenAPIV3Config(openAPIDefinitions(), openAPINamer())
	c.Info.Title = "Kubernetes"
	c.Info.Version = KubernetesVersion
	return c
}

func openAPINamer() *openapinamer.DefinitionNamer {
	return openapinamer.NewDefinitionNamer(legacyscheme.Scheme, apiextensions.Scheme, aggregatorscheme.Scheme)
}

func openAPIDefinitions() openapicommon.GetOpenAPIDefinitions {
	return openapi.GetOpenAPIDefinitionsWithoutDisabledFeatures(generatedopenapi.GetOpenAPIDefinitions)
}

// installOpenAPI serves the OpenAPI documents of the three servers and of the extensions.
func (s *Server) installOpenAPI(a *api, builtin, front *genericapiserver.GenericAPIServer, custom *crdserving.Server) error {
	build, err := buildID()
	if err != nil {
		return err
	}

	a.routes = routesOf(builtin, front, custom.GenericAPIServer)
	cfg := openapidoc.Config{
		Dir: s.cfg.OpenAPIDir, DiskFull: func() bool { return s.Shortage() != nil }, Build: build,
		Routes: a.routes, V2: openAPIV2Config, V3: openAPIV3Config, Definitions: custom.Established, Log: s.log,
	}
	for _, e := range s.extensions {
		cfg.Extensions = append(cfg.Extensions, e)
	}
	a.openAPI = openapidoc.New(cfg)

	paths := builtin.Handler.NonGoRestfulMux
	paths.HandleFunc("/openapi/v2", a.openAPI.ServeV2)
	paths.HandleFunc("/openapi/v3", a.openAPI.ServeIndex)
	paths.UnlistedHandlePrefix("/openapi/v3/", http.HandlerFunc(a.openAPI.ServeV3))

	changed := func(any) { a.openAPI.DefinitionsChanged() }
	_, err = custom.Informers.Apiextensions().V1().CustomResourceDefinitions().Informer().AddEventHandlerWithResyncPeriod(
		cache.ResourceEventHandlerFuncs{AddFunc: changed, UpdateFunc: func(_, crd any) { changed(crd) }, DeleteFunc: changed}, 0)
	return err
}

// routesOf returns the routes of the servers, with each root path only once.
func routesOf(servers ...*genericapiserver.GenericAPIServer) []*restful.WebService {
	var routes []*restful.WebService
	seen := map[string]bool{} // each server has /version
	for _, server := range servers {
		for _, service := range server.Handler.GoRestfulContainer.RegisteredWebServices() {
			if !seen[service.RootPath()] {
				seen[service.RootPath()] = true
				routes = append(routes, service)
			}
		}
	}
	return routes
}

// buildID identifies the running binary. The version alone does not tell development builds apart.
func buildID() (string, error) {
	binary, err := os.Stat("/proc/self/exe")
	if err != nil {
		return "", fmt.Errorf("identify the binary: %w", err)
	}
	return fmt.Sprintf("%s %d %d", version.Version, binary.Size(), binary.ModTime().UnixNano()), nil
}
