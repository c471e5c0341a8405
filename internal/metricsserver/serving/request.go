package serving

import (
	"context"
	"fmt"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving/auth"
)

func newParser() request.RequestInfoFactory {
	return request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
}

// ServeHTTP serves one request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer s.logPanic(r)
	if err := setDeadline(w, time.Now().Add(s.cfg.RequestTimeout)); err != nil {
		respond.Error(w, r, err)
		return
	}

	id := r.Header.Get("Audit-Id") // set by the aggregator, to correlate with its audit log
	if id == "" {
		id = string(uuid.NewUUID())
	}
	w.Header().Set("Audit-Id", id)
	w.Header().Set("Cache-Control", "no-cache, private")
	if r.ProtoMajor == 2 {
		// Until a client has authenticated, its connection ends with GOAWAY after this response, so
		// it cannot start streams faster than it can handshake (CVE-2023-44487).
		w.Header().Set("Connection", "close")
	}
	if s.serveProbe(w, r) {
		return
	}

	// Authorization and routing share this one parse of the URL.
	info, err := s.parser.NewRequestInfo(r)
	if err != nil {
		respond.Error(w, r, apierrors.NewBadRequest(err.Error()))
		return
	}

	began := time.Now()
	recorded := &recorder{w, http.StatusOK}
	if err := s.serve(recorded, r, info); err != nil {
		respond.Error(recorded, r, err)
	}
	s.metrics.observe(info, s.cfg.Serves(info), recorded.code, time.Since(began))
}

// serve passes r to its handler, or returns the error to reject it with.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	if !s.active.TryAcquire(1) {
		w.Header().Set("Connection", "close")
		return apierrors.NewTooManyRequests("The server is shutting down, please try again later.", 5)
	}
	defer s.active.Release(1)
	standing, err := s.cfg.Admit(r, info)
	if standing != auth.Unauthenticated {
		w.Header().Del("Connection")
	}
	if err != nil {
		return err
	}
	if info.Verb == "watch" {
		return s.serveWatch(w, r, info)
	}

	inFlight := s.inFlight.Add(1)
	defer s.inFlight.Add(-1)
	isOverLimit := s.cfg.MaxInFlight > 0 && inFlight > int64(s.cfg.MaxInFlight)
	if isOverLimit && standing != auth.Privileged {
		return apierrors.NewTooManyRequests("Too many requests, please try again later.", 1)
	}

	ctx := request.WithRequestInfo(r.Context(), info)
	if strings.HasPrefix(r.URL.Path, profilesPath) { // the client chooses a profile's duration
		if err := setDeadline(w, time.Time{}); err != nil {
			return err
		}
	} else {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.cfg.RequestTimeout)
		defer cancel()
	}
	s.mux.ServeHTTP(w, r.WithContext(ctx))
	return nil
}

func (s *Server) serveWatch(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	if err := setDeadline(w, time.Now().Add(s.cfg.MaxWatch+s.cfg.RequestTimeout)); err != nil {
		return err
	}
	ctx := request.WithRequestInfo(r.Context(), info)
	ctx = request.WithServerShutdownSignal(ctx, s.draining)
	s.mux.ServeHTTP(w, r.WithContext(ctx))
	return nil
}

// setDeadline bounds the wait for a client that does not read the response, or does not send
// the body that it announced: net/http reads a body even if the handler does not.
func setDeadline(w http.ResponseWriter, deadline time.Time) error {
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(deadline); err != nil {
		return err
	}
	return control.SetWriteDeadline(deadline)
}

// logPanic logs a handler's panic, which net/http would log only at debug level.
func (s *Server) logPanic(r *http.Request) {
	if p := recover(); p != nil {
		if p != any(http.ErrAbortHandler) {
			s.cfg.Log.Error("a request panicked", "path", r.URL.Path, "err", fmt.Sprintf("%v\n%s", p, debug.Stack()))
		}
		panic(http.ErrAbortHandler)
	}
}

// A recorder captures the status code of a response.
type recorder struct {
	http.ResponseWriter
	code int
}

func (r *recorder) WriteHeader(code int) {
	r.code = code
	r.ResponseWriter.WriteHeader(code)
}

func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// metrics have the names, labels and buckets of k8s.io/apiserver.
type metrics struct {
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

func newMetrics(to prometheus.Registerer, inFlight *atomic.Int64) *metrics {
	labels := []string{"verb", "group", "version", "resource", "scope"}
	fixed := prometheus.Labels{"component": "apiserver"}
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "apiserver_request_total", Help: "Requests served, excluding probes.", ConstLabels: fixed,
		}, append(labels, "code")),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "apiserver_request_duration_seconds", Help: "Time to serve a request.", ConstLabels: fixed,
			Buckets: []float64{0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1, 1.25, 1.5, 2, 3, 4, 5, 6, 8, 10, 15, 20, 30, 45, 60},
		}, labels),
	}
	to.MustRegister(m.requests, m.duration, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "apiserver_current_inflight_requests", Help: "Requests in flight.", ConstLabels: prometheus.Labels{"request_kind": "readOnly"},
	}, func() float64 { return float64(inFlight.Load()) }))
	return m
}

// observe records a request. Its group, version and resource become labels only if resourceExists, so that a
// client cannot create arbitrary series.
func (m *metrics) observe(info *request.RequestInfo, resourceExists bool, code int, took time.Duration) {
	verb := "other"
	if info.Verb == "get" || info.Verb == "list" || info.Verb == "watch" {
		verb = strings.ToUpper(info.Verb)
	}
	var group, version, resource, scope string
	if resourceExists {
		group = info.APIGroup
		version = info.APIVersion
		resource = info.Resource
		switch {
		case info.Name != "":
			scope = "resource"
		case info.Namespace != "":
			scope = "namespace"
		default:
			scope = "cluster"
		}
	}
	m.requests.WithLabelValues(verb, group, version, resource, scope, strconv.Itoa(code)).Inc()
	m.duration.WithLabelValues(verb, group, version, resource, scope).Observe(took.Seconds())
}
