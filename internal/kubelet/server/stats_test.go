package server

import (
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
)

// fakeStats echoes the request.
type fakeStats struct{ err error }

func (f fakeStats) SummaryJSON(_ context.Context, cpuAndMemory bool) ([]byte, error) {
	if cpuAndMemory {
		return []byte("small"), f.err
	}
	return []byte("full"), f.err
}

func (f fakeStats) ResourceMetrics(context.Context) ([]byte, error) { return []byte("series"), f.err }

func (f fakeStats) CompactMetrics(context.Context) ([]byte, error) { return []byte("compact"), f.err }

func (f fakeStats) CadvisorMetrics(context.Context) ([]byte, error) { return []byte("many"), f.err }

func TestStats(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Stats = fakeStats{} })
	for path, want := range map[string]string{
		"/stats/summary": "full", "/stats/summary/": "full", "/stats/summary?only_cpu_and_memory=true": "small",
		"/stats/summary?only_cpu_and_memory=1": "full", "/metrics/resource": "series", "/metrics/cadvisor": "many",
	} {
		if code, body := r.get(path); code != http.StatusOK || body != want {
			t.Errorf("GET %s = %d %q, want %q", path, code, body, want)
		}
	}
	form := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/stats/summary", strings.NewReader("only_cpu_and_memory=true"))
	form.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	(&Server{cfg: Config{Stats: fakeStats{}}}).serveSummary(response, form)
	if got := response.Body.String(); got != "small" {
		t.Errorf("POST with a form = %q, want the small Summary", got)
	}

	broken := newRig(t, func(c *Config) { c.Stats = fakeStats{errors.New("not yet")} })
	for _, path := range []string{"/stats/summary", "/metrics/resource", "/metrics/cadvisor"} {
		if code, _ := broken.get(path); code != http.StatusInternalServerError {
			t.Errorf("GET %s without stats = %d", path, code)
		}
	}
}

func TestResourceMetricsAreNegotiated(t *testing.T) {
	s := &Server{cfg: Config{Stats: fakeStats{}}}
	for _, test := range []struct{ accept, encoding, wantType, wantEncoding, want string }{
		{"*/*", "", prometheusText, "", "series"},
		{"", "deflate, gzip;q=0.5", prometheusText, "gzip", "series"},
		{resourcemetrics.CompactType + ";q=0", "gzip; q=0", prometheusText, "", "series"},
		{resourcemetrics.CompactType + ", text/plain;q=0.5", "gzip", resourcemetrics.CompactType, "", "compact"},
	} {
		w := httptest.NewRecorder()
		s.serveResourceMetrics(w, &http.Request{Header: http.Header{"Accept": {test.accept}, "Accept-Encoding": {test.encoding}}})
		var body io.Reader = w.Body
		if w.Header().Get("Content-Encoding") == "gzip" {
			var err error
			body, err = gzip.NewReader(body)
			if err != nil {
				t.Fatal(err)
			}
		}
		got, err := io.ReadAll(body)
		if h := w.Header(); err != nil || string(got) != test.want || h.Get("Content-Type") != test.wantType || h.Get("Content-Encoding") != test.wantEncoding {
			t.Errorf("%+v: got %q, %v, %v", test, got, h, err)
		}
	}
}
