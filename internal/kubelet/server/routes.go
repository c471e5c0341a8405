package server

import (
	"net/http"
	"slices"
	"strings"
)

// A route is one path of the API.
type route struct {
	pattern string // an http.ServeMux pattern
	// methods lists the allowed methods; others get 405 with an Allow header. If empty, the handler
	// receives all methods.
	methods []string
	handler http.HandlerFunc
}

var (
	getOnly     = []string{http.MethodGet}
	getAndHead  = []string{http.MethodGet, http.MethodHead}
	getAndPost  = []string{http.MethodGet, http.MethodPost}
	postOnly    = []string{http.MethodPost}
	getOrDelete = []string{http.MethodGet, http.MethodDelete}
)

// mux returns a handler for exactly these routes.
func mux(routes ...route) http.Handler {
	m := http.NewServeMux()
	for _, r := range routes {
		m.Handle(r.pattern, restrictMethods(r.handler, r.methods))
	}
	return m
}

// restrictMethods responds to all other methods with 405 and an Allow header.
func restrictMethods(handler http.HandlerFunc, methods []string) http.Handler {
	if len(methods) == 0 {
		return handler
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if slices.Contains(methods, r.Method) {
			handler(w, r)
			return
		}
		w.Header().Set("Allow", strings.Join(methods, ", "))
		http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
	})
}

// healthRoutes returns the routes of the health port.
func (s *Server) healthRoutes() []route {
	return []route{
		{"/healthz", getAndHead, s.serveLiveness},
		{"/healthz/{check}", getAndHead, s.serveCheck},
	}
}

// routes returns the routes of upstream's read-only port, followed by extra. Add new routes to
// authenticatedRoutes, not here: the read-only port is unauthenticated.
func (s *Server) routes(extra []route) []route {
	routes := []route{
		{"/healthz", getAndHead, s.serveHealth},
		{"/healthz/{check}", getAndHead, s.serveCheck},
		{"/metrics/slis", getOrDelete, s.serveCheckMetrics},
		{"/pods", getOnly, s.servePods},
		{"/pods/{$}", getOnly, s.servePods},
	}
	if s.cfg.Metrics != nil {
		routes = append(routes, route{"/metrics", getOnly, serveMetrics(s.cfg.Metrics)})
	}
	if s.cfg.Probes != nil {
		routes = append(routes, route{"/metrics/probes", getOnly, serveMetrics(s.cfg.Probes)})
	}
	if s.cfg.Stats != nil {
		routes = append(routes,
			route{"/stats/summary", getAndPost, s.serveSummary},
			route{"/stats/summary/{$}", getAndPost, s.serveSummary},
			route{"/metrics/resource", getOnly, s.serveResourceMetrics},
			route{"/metrics/cadvisor", getOnly, s.serveCadvisorMetrics},
		)
	}
	return append(routes, extra...)
}

// authenticatedRoutes returns the routes that require authentication, which upstream calls the debugging
// handlers. A path with a UID addresses that pod instance. A path without a UID addresses whichever pod
// has the name.
func (s *Server) authenticatedRoutes() []route {
	if s.policy.NoDebugging {
		return disabledDebugRoutes()
	}
	const container, containerOfUID = "/{namespace}/{pod}/{container}", "/{namespace}/{pod}/{uid}/{container}"
	routes := []route{
		{"/runningpods", getOnly, s.serveRunningPods},
		{"/runningpods/{$}", getOnly, s.serveRunningPods},
		{"/allocatedPods", getOnly, s.serveAllocatedPods},
		{"/allocatedPods/{$}", getOnly, s.serveAllocatedPods},
		{"/allocatedPods/{namespace}/{pod}", getOnly, s.serveAllocatedPod},
		{"/allocatedPods/{namespace}/{pod}/{uid}", getOnly, s.serveAllocatedPod},
		{"/containerLogs" + container, getOnly, s.serveLogs},
		{"/exec" + container, getAndPost, s.serveExec},
		{"/exec" + containerOfUID, getAndPost, s.serveExec},
		{"/attach" + container, getAndPost, s.serveAttach},
		{"/attach" + containerOfUID, getAndPost, s.serveAttach},
		{"/portForward/{namespace}/{pod}", getAndPost, s.servePortForward},
		{"/portForward/{namespace}/{pod}/{uid}", getAndPost, s.servePortForward},
		{"/run" + container, postOnly, s.serveRun},
		{"/run" + containerOfUID, postOnly, s.serveRun},
		{"/checkpoint" + container, postOnly, s.serveCheckpoint},
	}
	if s.cfg.Configuration != nil {
		routes = append(routes, route{"/configz", getOnly, s.serveConfigz})
	}

	if s.policy.NoSystemLogs {
		routes = append(routes, disabled("logs endpoint is disabled.", "/logs/"))
	} else {
		routes = append(routes, route{"/logs/{file...}", getOnly, s.serveSystemLogs})
	}
	if s.policy.NoProfiling {
		routes = append(routes, disabled("profiling endpoint is disabled.", "/debug/pprof/"))
	} else {
		routes = append(routes, route{"/debug/pprof/{profile...}", getOnly, serveProfile})
	}

	switch {
	case s.policy.NoDebugFlags:
		routes = append(routes, disabled("flags endpoint is disabled.", "/debug/flags/v"))
	case s.cfg.SetVerbosity != nil:
		routes = append(routes, route{"/debug/flags/v", nil, s.serveVerbosity})
	}

	if s.cfg.Flags != nil {
		routes = append(routes, route{"/flagz", nil, s.serveFlagz})
	}
	return append(routes, route{"/statusz", nil, s.serveStatusz})
}

// disabledDebugRoutes returns the upstream kubelet's routes with enableDebuggingHandlers: false.
func disabledDebugRoutes() []route {
	var routes []route
	for _, path := range []string{"/run/", "/exec/", "/attach/", "/portForward/", "/containerLogs/", "/runningpods/", "/debug/pprof/", "/logs/"} {
		routes = append(routes, disabled("Debug endpoints are disabled.", path))
	}
	return routes
}

// disabled returns a route that responds as upstream does for a disabled endpoint.
func disabled(text, path string) route {
	return route{path, nil, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, text, http.StatusMethodNotAllowed)
	}}
}
