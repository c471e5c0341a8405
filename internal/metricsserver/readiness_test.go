package metricsserver

import (
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A timedScraper first succeeds, and first has usage, at fixed times after its start. Zero means never.
type timedScraper struct {
	start          time.Time
	success, usage time.Duration
}

func (s timedScraper) FirstSuccess() time.Time {
	if s.success == 0 || time.Since(s.start) < s.success {
		return time.Time{}
	}
	return s.start.Add(s.success)
}

func (s timedScraper) Ready() error {
	if s.usage == 0 || time.Since(s.start) < s.usage {
		return errors.New("no usage")
	}
	return nil
}

// A roundTripper responds with the status code for the time since its start. Zero is a connection error.
type roundTripper struct {
	start time.Time
	code  func(time.Duration) int
}

func (r roundTripper) RoundTrip(*http.Request) (*http.Response, error) {
	if code := r.code(time.Since(r.start)); code != 0 {
		return &http.Response{StatusCode: code, Body: http.NoBody}, nil
	}
	return nil, errors.New("connection refused")
}

func TestReadiness(t *testing.T) {
	const (
		s     = time.Second
		never = 10 * time.Minute
	)
	always := func(code int) func(time.Duration) int { return func(time.Duration) int { return code } }
	outage := func(from, to time.Duration) func(time.Duration) int {
		return func(at time.Duration) int {
			if from < at && at < to {
				return http.StatusServiceUnavailable
			}
			return http.StatusOK
		}
	}
	unexpected := func(time.Duration) int {
		t.Error("a replica that scrapes has probed the metrics API")
		return http.StatusOK
	}
	for name, test := range map[string]struct {
		success, usage time.Duration
		api            func(time.Duration) int
		want           time.Duration
	}{
		"it has usage":                      {success: s, usage: 8 * s, api: unexpected, want: 8 * s},
		"its scrapes yield no usage":        {success: s, api: unexpected, want: 21 * s},
		"another replica serves":            {api: always(http.StatusOK), want: never},
		"it is the only replica":            {api: always(http.StatusServiceUnavailable), want: 20 * s},
		"there is no APIService":            {api: always(http.StatusNotFound), want: 20 * s},
		"discovery is forbidden":            {api: always(http.StatusForbidden), want: 20 * s},
		"the API server is down":            {api: always(0), want: never},
		"the API server is overloaded":      {api: always(http.StatusTooManyRequests), want: never},
		"the other replica restarts":        {api: outage(61*s, 79*s), want: never},
		"the other replica is deleted":      {api: outage(61*s, never), want: 80 * s},
		"the kubelets are repaired":         {success: 90 * s, usage: 97 * s, api: always(http.StatusOK), want: 97 * s},
		"the first scrape ends the waiting": {success: 18 * s, usage: 25 * s, api: always(http.StatusServiceUnavailable), want: 25 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				r := &readiness{
					scraper: timedScraper{start, test.success, test.usage},
					api:     apiclient.Client{HTTP: &http.Client{Transport: roundTripper{start, test.api}}, URL: "https://api.example"},
					period:  10 * s,
					log:     slog.New(slog.DiscardHandler),
				}
				testkit.Run(t, r.Run)
				for r.Check() != nil && time.Since(start) < never {
					time.Sleep(s)
					synctest.Wait()
				}
				if got := time.Since(start); got != test.want {
					t.Errorf("ready after %s, want %s", got, test.want)
				}
				time.Sleep(time.Minute)
				if err := r.Check(); err != nil && test.want != never {
					t.Errorf("readiness has ended: %v", err)
				}
			})
		})
	}
}
