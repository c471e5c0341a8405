package server

import (
	"context"
	"net/http"
)

// serveSummary handles /stats/summary. As upstream, only_cpu_and_memory must be exactly "true".
func (s *Server) serveSummary(w http.ResponseWriter, r *http.Request) {
	onlyCPUAndMemory := r.URL.Query().Get("only_cpu_and_memory") == "true"
	s.serveStats(w, r, "application/json", func(ctx context.Context) ([]byte, error) {
		return s.cfg.Stats.SummaryJSON(ctx, onlyCPUAndMemory)
	})
}

// prometheusText is the content type of the Prometheus text format.
const prometheusText = "text/plain; version=0.0.4; charset=utf-8"

// serveResourceMetrics handles /metrics/resource.
func (s *Server) serveResourceMetrics(w http.ResponseWriter, r *http.Request) {
	s.serveStats(w, r, prometheusText, s.cfg.Stats.ResourceMetrics)
}

// serveCadvisorMetrics handles /metrics/cadvisor.
func (s *Server) serveCadvisorMetrics(w http.ResponseWriter, r *http.Request) {
	s.serveStats(w, r, prometheusText, s.cfg.Stats.CadvisorMetrics)
}

func (s *Server) serveStats(w http.ResponseWriter, r *http.Request, contentType string, get func(context.Context) ([]byte, error)) {
	data, err := get(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", contentType)
	if _, err := w.Write(data); err != nil {
		s.log.Debug("cannot write response", "err", err)
	}
}
