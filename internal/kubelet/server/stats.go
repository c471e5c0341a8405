package server

import (
	"compress/gzip"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
)

// serveSummary handles /stats/summary. As upstream, only_cpu_and_memory must be exactly "true".
func (s *Server) serveSummary(w http.ResponseWriter, r *http.Request) {
	onlyCPUAndMemory := r.FormValue("only_cpu_and_memory") == "true"
	s.serveStats(w, r, "application/json", func(ctx context.Context) ([]byte, error) {
		return s.cfg.Stats.SummaryJSON(ctx, onlyCPUAndMemory)
	})
}

// prometheusText is the content type of the Prometheus text format.
const prometheusText = "text/plain; version=0.0.4; charset=utf-8"

// serveResourceMetrics handles /metrics/resource. A client may request resourcemetrics.CompactType
// instead of Prometheus text. That form also has the usage of volumes and the network. It discloses
// nothing more, because /metrics and /metrics/cadvisor show those values under the same permission.
func (s *Server) serveResourceMetrics(w http.ResponseWriter, r *http.Request) {
	w.Header().Add("Vary", "Accept")
	if accepts(r.Header.Get("Accept"), resourcemetrics.CompactType) {
		s.serveStats(w, r, resourcemetrics.CompactType, s.cfg.Stats.CompactMetrics)
		return
	}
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
	// As upstream, only the Prometheus text is compressed.
	if contentType == prometheusText && accepts(r.Header.Get("Accept-Encoding"), "gzip") {
		err = writeGzip(w, data)
	} else {
		w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		_, err = w.Write(data)
	}
	if err != nil {
		s.log.Debug("cannot write response", "err", err)
	}
}

// writeGzip does not pool its compressor, which would occupy a megabyte between scrapes.
func writeGzip(w http.ResponseWriter, data []byte) error {
	compressor, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.Header().Add("Vary", "Accept-Encoding")
	_, err = compressor.Write(data)
	return errors.Join(err, compressor.Close())
}

// accepts reports whether an Accept or Accept-Encoding header names a value with a weight above zero.
func accepts(header, value string) bool {
	for clause := range strings.SplitSeq(header, ",") {
		name, parameters, _ := strings.Cut(clause, ";")
		if strings.EqualFold(strings.TrimSpace(name), value) {
			_, text, _ := strings.Cut(parameters, "q=")
			weight, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
			return err != nil || weight > 0
		}
	}
	return false
}
