// Package openapidoc serves the OpenAPI documents of the embedded API from a cache on disk.
//
// Upstream builds the documents at startup and retains them decoded, which is half of a small
// server's memory. Here each is built once, by upstream's code, and stored serialized under an ID
// that is derived from the binary and from what the document describes. An upgrade or a changed
// definition gives a new ID, so a stored document is never outdated, and the index of version 3
// needs only the IDs. The single document of version 2 is streamed from one fragment for the
// built-in kinds and one for each extension and definition.
//
// The cache is disposable: a missing or damaged file is built again, and a document that cannot be
// written is retained in memory, compressed. All methods may be called concurrently.
package openapidoc

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strings"
	"time"

	"github.com/emicklei/go-restful/v3"
	"github.com/munnerz/goautoneg"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/kube-openapi/pkg/common"

	"github.com/holdfast-dev/holdfast/internal/localapi/crdserving"
)

// prefetchDelay is how long after the start, or after the last change of a definition, missing
// documents are built. Until then the node has more urgent work.
const prefetchDelay = 5 * time.Second

// An Extension describes API groups that are served by other code than upstream's. Its documents
// must not change.
type Extension interface {
	// OpenAPIV2 is one document in JSON; OpenAPIV3 has one for each "apis/GROUP/VERSION".
	OpenAPIV2() []byte
	OpenAPIV3() map[string][]byte
}

// Config configures a Service. Only Dir and Extensions are optional.
type Config struct {
	// Dir is the directory of the cache, which the Service creates and owns. Default: documents are
	// built only on request, and retained in memory.
	Dir string
	// DiskFull reports whether the remaining disk space is needed for more important data.
	DiskFull func() bool
	// Build identifies the binary.
	Build string
	// Routes are the built-in routes, each with its own root path.
	Routes []*restful.WebService
	// V2 and V3 return the configurations for Routes. A configuration contains the schemas of all types,
	// so it is not retained.
	V2 func() *common.Config
	V3 func() *common.OpenAPIV3Config
	// Extensions and Definitions are the further sources of documents.
	Extensions  []Extension
	Definitions func() []*crdserving.Definition
	Log         *slog.Logger
}

// A Service serves /openapi/v2 and /openapi/v3.
type Service struct {
	cfg     Config
	cache   *cache
	changed chan struct{}
	// The sources that never change.
	staticV2 []source
	staticV3 map[string]source // by path, such as "apis/apps/v1"
}

// A source builds one document of version 3, or one fragment of version 2.
type source struct {
	// id changes whenever the result of build may change.
	id    string
	build func() ([]byte, error)
}

// New returns a Service. It builds no document.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, cache: newCache(cfg.Dir, cfg.DiskFull, cfg.Log), changed: make(chan struct{}, 1)}
	s.staticV2 = s.staticSourcesV2()
	s.staticV3 = s.staticSourcesV3()
	return s
}

// id derives the ID of a source from its inputs.
func (s *Service) id(inputs ...string) string {
	return fmt.Sprintf("%X", sha256.Sum256([]byte(s.cfg.Build+"\x00"+strings.Join(inputs, "\x00"))))
}

// DefinitionsChanged notifies Run of a change. It does not block.
func (s *Service) DefinitionsChanged() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Run builds the expensive documents before a client waits for them, and removes outdated documents,
// until ctx is done. Requests are served without it too.
func (s *Service) Run(ctx context.Context) {
	quiet := time.NewTimer(prefetchDelay)
	defer quiet.Stop()
	for {
		select {
		case <-s.changed:
			quiet.Reset(prefetchDelay)
		case <-quiet.C:
			s.sync(ctx)
		case <-ctx.Done():
			return
		}
	}
}

func (s *Service) sync(ctx context.Context) {
	v2 := s.sourcesV2()
	v3 := s.sourcesV3()
	current := sets.New[string]()
	for _, src := range v3 {
		current.Insert(src.id)
	}

	var expensive []item
	for _, src := range v2 {
		current.Insert(src.id)
		expensive = append(expensive, s.itemV2(src, formatJSON), s.itemV2(src, formatProtobuf))
	}

	s.cache.retain(current)
	if s.cfg.Dir == "" {
		return
	}

	// Version 3 is requested by group, and only these two are large.
	for _, path := range []string{"api/v1", "apis/apps/v1"} {
		if src, ok := v3[path]; ok {
			expensive = append(expensive, s.itemV3(src, formatJSON))
		}
	}

	built := false
	for _, it := range expensive {
		if ctx.Err() != nil {
			return
		}
		if s.cache.has(it) {
			continue
		}
		built = true
		if _, err := s.cache.get(it, nil); err != nil {
			s.cfg.Log.Warn("cannot build an OpenAPI document", "err", err)
		}
	}

	if built {
		debug.FreeOSMemory() // an idle process would retain the garbage for minutes
	}
}

// A format is a serialization of a document.
type format string

const (
	formatJSON     format = "json"
	formatProtobuf format = "pb"
)

// negotiate selects the format for version "v2" or "v3" and sets the response's content type. If the
// client accepts no format, it responds and returns false.
func negotiate(w http.ResponseWriter, r *http.Request, version string) (format, bool) {
	w.Header().Add("Vary", "Accept")
	accept := r.Header.Get("Accept")
	if accept == "" {
		accept = "*/*"
	}

	protobuf := "com.github.proto-openapi.spec." + version + ".v1.0+protobuf"
	deprecated := "com.github.proto-openapi.spec." + version + "@v1.0+protobuf"
	for _, clause := range goautoneg.ParseAccept(accept) {
		if clause.Type != "application" && clause.Type != "*" {
			continue
		}
		switch clause.SubType {
		case "json", "*":
			w.Header().Set("Content-Type", "application/json")
			return formatJSON, true
		case protobuf, deprecated:
			w.Header().Set("Content-Type", "application/"+protobuf)
			return formatProtobuf, true
		}
	}
	w.WriteHeader(http.StatusNotAcceptable)
	return "", false
}
