package openapidoc

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/kube-openapi/pkg/handler3"
	"k8s.io/kube-openapi/pkg/spec3"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
)

const prefixV3 = "/openapi/v3/"

// ServeIndex serves /openapi/v3, the list of the documents of version 3.
func (s *Service) ServeIndex(w http.ResponseWriter, r *http.Request) {
	index := handler3.OpenAPIV3Discovery{Paths: map[string]handler3.OpenAPIV3DiscoveryGroupVersion{}}
	for name, src := range s.sourcesV3() {
		index.Paths[name] = handler3.OpenAPIV3DiscoveryGroupVersion{ServerRelativeURL: urlV3(name, src)}
	}
	data, err := json.Marshal(index)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Etag", strconv.Quote(s.id(string(data))))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
}

// ServeV3 serves the paths below /openapi/v3/.
func (s *Service) ServeV3(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, prefixV3)
	src, ok := s.sourcesV3()[name]
	if !ok {
		http.NotFound(w, r)
		return
	}

	f, ok := negotiate(w, r, "v3")
	if !ok {
		return
	}

	hash := r.URL.Query().Get("hash")
	if hash != "" && hash != src.id {
		http.Redirect(w, r, urlV3(name, src), http.StatusMovedPermanently)
		return
	}

	data, err := s.cache.get(s.itemV3(src, f), nil)
	if err != nil {
		http.Error(w, fmt.Sprintf("build the OpenAPI document of %s: %v", name, err), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Etag", strconv.Quote(src.id))
	if hash != "" {
		w.Header().Set("Cache-Control", "public, immutable")
		w.Header().Set("Expires", time.Now().AddDate(1, 0, 0).UTC().Format(http.TimeFormat))
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
}

func urlV3(name string, src source) string { return path.Join(prefixV3, name) + "?hash=" + src.id }

// itemV3 returns the cache item of a document. The protobuf form is converted from the cached JSON form.
func (s *Service) itemV3(src source, f format) item {
	if f == formatJSON {
		return item{src.id, f, src.build}
	}
	return item{src.id, f, func() ([]byte, error) {
		data, err := s.cache.getLocked(s.itemV3(src, formatJSON))
		if err != nil {
			return nil, err
		}
		return handler3.ToV3ProtoBinary(data)
	}}
}

// sourcesV3 returns the current sources by path.
func (s *Service) sourcesV3() map[string]source {
	type groupVersion struct{ group, version string }
	members := map[groupVersion][]*crdserving.Definition{}
	for _, d := range s.cfg.Definitions() {
		for _, version := range d.Versions {
			gv := groupVersion{d.Group, version}
			members[gv] = append(members[gv], d)
		}
	}

	sources := map[string]source{}
	for gv, definitions := range members {
		inputs := []string{"v3", gv.version}
		for _, d := range definitions {
			inputs = append(inputs, d.Digest)
		}
		sources["apis/"+gv.group+"/"+gv.version] = source{s.id(inputs...), func() ([]byte, error) {
			return s.buildCustomV3(definitions, gv.version)
		}}
	}
	maps.Copy(sources, s.staticV3) // a built-in group hides custom resources from requests too
	return sources
}

func (s *Service) staticSourcesV3() map[string]source {
	sources := map[string]source{}
	for _, service := range s.cfg.Routes {
		name := strings.TrimPrefix(service.RootPath(), "/")
		sources[name] = source{s.id("v3", name), func() ([]byte, error) { return s.buildBuiltinV3(service, name) }}
	}

	for _, e := range s.cfg.Extensions {
		for name, data := range e.OpenAPIV3() {
			sources[name] = source{s.id("v3", string(data)), func() ([]byte, error) {
				var document spec3.OpenAPI
				if err := json.Unmarshal(e.OpenAPIV3()[name], &document); err != nil {
					return nil, err
				}
				return json.Marshal(&document)
			}}
		}
	}
	return sources
}

// buildBuiltinV3 requests the document from upstream's handler, because the last step of building it
// is not exported.
func (s *Service) buildBuiltinV3(service *restful.WebService, name string) ([]byte, error) {
	handler := routes.OpenAPI{V3Config: s.cfg.V3()}.InstallV3(restful.NewContainer().Add(service), mux.NewPathRecorderMux("openapi"))
	response := recorder{header: http.Header{}}
	handler.HandleGroupVersion(&response, &http.Request{Method: http.MethodGet, URL: &url.URL{Path: prefixV3 + name}})
	if response.status != http.StatusOK {
		return nil, fmt.Errorf("the routes of %s cannot be described; the log has the cause", name)
	}
	return response.Bytes(), nil
}

// A recorder is an http.ResponseWriter that retains the response.
type recorder struct {
	bytes.Buffer

	header http.Header
	status int
}

func (r *recorder) Header() http.Header    { return r.header }
func (r *recorder) WriteHeader(status int) { r.status = status }

func (s *Service) buildCustomV3(definitions []*crdserving.Definition, version string) ([]byte, error) {
	var documents []*spec3.OpenAPI
	for _, d := range definitions {
		crd, err := d.Unpack()
		if err != nil {
			return nil, err
		}
		document, err := builder.BuildOpenAPIV3(crd, version, builder.Options{IncludeSelectableFields: true})
		if err != nil {
			s.logInvalid(d, err)
			continue
		}
		documents = append(documents, document)
	}

	merged, err := builder.MergeSpecsV3(documents...)
	if err != nil {
		return nil, err
	}
	return json.Marshal(merged)
}

// logInvalid reports a schema that is left out, so that the others can be published.
func (s *Service) logInvalid(d *crdserving.Definition, err error) {
	s.cfg.Log.Warn("cannot publish the OpenAPI schema of a custom resource", "object", d.Name, "err", err)
}
