package serving

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/pprof"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/holdfast-dev/holdfast/internal/version"
)

const profilesPath = "/debug/pprof/"

// routes returns the handlers that require admission.
func (s *Server) routes() *http.ServeMux {
	mux := http.NewServeMux()
	paths := []string{"/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version"}
	for pattern, handler := range s.cfg.Handlers {
		mux.Handle(pattern, handler)
		paths = append(paths, strings.TrimSuffix(pattern, "/"))
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	mux.Handle("GET /{$}", jsonPage(metav1.RootPaths{Paths: paths}))
	mux.Handle("GET /version", jsonPage(versionInfo()))
	mux.Handle("GET /statusz", statusPage(time.Now(), paths))
	mux.Handle("GET /metrics", promhttp.HandlerFor(s.cfg.Registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}))
	if s.cfg.Profiling {
		mux.Handle(profilesPath, profiles())
	}
	return mux
}

func profiles() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc(profilesPath, pprof.Index)
	mux.HandleFunc(profilesPath+"profile", pprof.Profile)
	mux.HandleFunc(profilesPath+"symbol", pprof.Symbol)
	mux.HandleFunc(profilesPath+"trace", pprof.Trace)
	return mux
}

func versionInfo() apiversion.Info {
	v := utilversion.MustParse(version.Kubernetes)
	return apiversion.Info{
		Major: strconv.Itoa(int(v.Major())), Minor: strconv.Itoa(int(v.Minor())), GitVersion: version.Kubernetes,
		GoVersion: runtime.Version(), Compiler: runtime.Compiler, Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
}

func jsonPage(content any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		_ = encoder.Encode(content) // fails only if the client disconnected
	}
}

func statusPage(started time.Time, paths []string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, "metrics-server statusz\nStarted: %s\nUp: %s\nGo version: %s\nBinary version: %s\nPaths: %s\n",
			started.Format(time.UnixDate), time.Since(started).Round(time.Second), runtime.Version(), version.Version, strings.Join(paths, " "))
	}
}
