package openapidoc

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/emicklei/go-restful/v3"
	"github.com/klauspost/compress/gzip"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
)

// ServeV2 serves /openapi/v2.
func (s *Service) ServeV2(w http.ResponseWriter, r *http.Request) {
	f, ok := negotiate(w, r, "v2")
	if !ok {
		return
	}

	sources := s.sourcesV2()
	var ids []string
	for _, src := range sources {
		ids = append(ids, src.id)
	}

	etag := strconv.Quote(s.id(ids...))
	w.Header().Set("Etag", etag)
	w.Header().Add("Vary", "Accept-Encoding")
	if strings.Contains(r.Header.Get("If-None-Match"), etag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}

	buffered := bufio.NewWriterSize(w, 32<<10)
	var err error
	if acceptsGzip(r) {
		w.Header().Set("Content-Encoding", "gzip")
		compressor, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
		err = s.writeV2(compressor, sources, f)
		if err == nil {
			err = compressor.Close()
		}
	} else {
		err = s.writeV2(buffered, sources, f)
	}

	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		if r.Context().Err() == nil {
			s.cfg.Log.Warn("cannot serve the OpenAPI document of version 2", "err", err)
		}
		panic(http.ErrAbortHandler) // the client must not mistake the part that was sent for the whole
	}
}

func acceptsGzip(r *http.Request) bool {
	for coding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		if strings.TrimSpace(coding) == "gzip" {
			return true
		}
	}
	return false
}

// writeV2 merges the fragments, with one fragment in memory at a time. If several fragments have the
// same entry, such as the definition of ObjectMeta, the first is used.
func (s *Service) writeV2(w io.Writer, sources []source, f format) error {
	var document documentWriter = &jsonWriter{w: w}
	if f == formatProtobuf {
		document = protobufWriter{w}
	}

	seen := map[key]bool{}
	var buffer []byte
	for _, src := range sources {
		data, err := s.cache.get(s.itemV2(src, f), buffer)
		if err != nil {
			return err
		}
		buffer = data
		entries, err := decodeFragment(data)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if seen[e.Key] {
				continue
			}
			seen[e.Key] = true
			if err := document.add(e); err != nil {
				return err
			}
		}
	}
	return document.finish()
}

// itemV2 returns the cache item of a fragment. The protobuf form is converted from the cached JSON form.
func (s *Service) itemV2(src source, f format) item {
	if f == formatJSON {
		return item{src.id, f, src.build}
	}
	return item{src.id, f, func() ([]byte, error) {
		data, err := s.cache.getLocked(s.itemV2(src, formatJSON))
		if err != nil {
			return nil, err
		}
		return fragmentToProtobuf(data)
	}}
}

// sourcesV2 returns the current sources in the order of precedence.
func (s *Service) sourcesV2() []source {
	sources := slices.Clone(s.staticV2)
	for _, d := range s.cfg.Definitions() {
		sources = append(sources, source{s.id("v2", d.Digest), func() ([]byte, error) { return s.buildCustomV2(d) }})
	}
	return sources
}

func (s *Service) staticSourcesV2() []source {
	var roots []string
	for _, service := range s.cfg.Routes {
		roots = append(roots, service.RootPath())
	}
	slices.Sort(roots)
	sources := []source{{s.id("v2", strings.Join(roots, " ")), s.buildBuiltinV2}}
	for _, e := range s.cfg.Extensions {
		sources = append(sources, source{s.id("v2", string(e.OpenAPIV2())), func() ([]byte, error) {
			var document spec.Swagger
			if err := json.Unmarshal(e.OpenAPIV2(), &document); err != nil {
				return nil, err
			}
			return newFragment(&document)
		}})
	}
	return sources
}

func (s *Service) buildBuiltinV2() ([]byte, error) {
	container := restful.NewContainer()
	for _, service := range s.cfg.Routes {
		container.Add(service)
	}
	_, document := routes.OpenAPI{Config: s.cfg.V2()}.InstallV2(container, mux.NewPathRecorderMux("openapi"))
	return newFragment(document)
}

func (s *Service) buildCustomV2(d *crdserving.Definition) ([]byte, error) {
	crd, err := d.Unpack()
	if err != nil {
		return nil, err
	}

	var documents []*spec.Swagger
	for _, version := range d.Versions {
		document, err := builder.BuildOpenAPIV2(crd, version, builder.Options{V2: true, IncludeSelectableFields: true})
		if err != nil {
			s.logInvalid(d, err)
			continue
		}
		document.Definitions = handler.PruneDefaults(document.Definitions) // as for the built-in kinds
		documents = append(documents, document)
	}

	merged, err := builder.MergeSpecs(&spec.Swagger{}, documents...)
	if err != nil {
		return nil, err
	}
	return newFragment(merged)
}
