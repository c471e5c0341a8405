package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"google.golang.org/grpc"
)

func TestRate(t *testing.T) {
	const mi = 1 << 20
	type step struct {
		second       int
		bytes, total int64
	}
	for name, test := range map[string]struct {
		steps []step
		now   int
		want  int64
	}{
		"nothing has arrived":          {[]step{{2, 0, 0}, {4, 0, 0}}, 4, 0},
		"steady":                       {[]step{{2, mi, 99 * mi}, {4, 3 * mi, 99 * mi}, {6, 5 * mi, 99 * mi}}, 6, mi},
		"an earlier attempt's bytes":   {[]step{{2, 0, 0}, {4, 50 * mi, 99 * mi}}, 4, 0},
		"resumed":                      {[]step{{2, 50 * mi, 99 * mi}, {4, 52 * mi, 99 * mi}}, 4, mi},
		"only the last seconds count":  {[]step{{0, 0, 99 * mi}, {2, 80 * mi, 99 * mi}, {12, 90 * mi, 99 * mi}}, 12, mi},
		"between steps on a slow line": {[]step{{0, 0, 99 * mi}, {32, mi, 99 * mi}, {64, mi, 99 * mi}}, 64, mi / 64},
		"stalled":                      {[]step{{0, 0, 99 * mi}, {2, mi, 99 * mi}, {200, mi, 99 * mi}}, 200, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var p progress
			for _, s := range test.steps {
				p.record(time.Unix(int64(s.second), 0), s.bytes, s.total)
			}
			if got := p.rate(time.Unix(int64(test.now), 0)); got != test.want {
				t.Errorf("got %d bytes per second, want %d", got, test.want)
			}
		})
	}
}

func TestPullLeaseOutlastsADay(t *testing.T) {
	evening := time.Date(2026, 1, 1, 23, 59, 0, 0, time.UTC)
	id, expires := pullLease("app:1", evening)
	if expires.Sub(evening) < day {
		t.Errorf("the lease of %v expires at %v", evening, expires)
	}
	if morning, _ := pullLease("app:1", evening.Add(-20*time.Hour)); morning != id {
		t.Errorf("got the leases %s and %s on one day", morning, id)
	}
	if other, _ := pullLease("app:2", evening); other == id {
		t.Errorf("two images share the lease %s", id)
	}
}

func TestResume(t *testing.T) {
	reset := errors.New("failed to copy: read tcp: connection reset by peer")
	refused := errors.New("dial tcp: connection refused")
	type result struct {
		written int64 // after the attempt
		err     error
	}
	// Each pull begins with 10 bytes from an earlier one, and must end with its last result.
	for name, results := range map[string][]result{
		"no interruption":          {{99, nil}},
		"reset connections":        {{20, reset}, {21, reset}, {99, nil}},
		"no byte is gained":        {{10, reset}},
		"the registry is gone":     {{20, reset}, {20, refused}},
		"a rate limit":             {{20, errors.New("unexpected status: 429 Too Many Requests")}},
		"a full disk":              {{20, errors.New("write: no space left on device")}},
		"a layer that was damaged": {{99, errors.New(`failed commit on ref "layer-sha256:0": unexpected commit digest`)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts, last := 0, result{written: 10}
				attempt := func() error {
					last = results[min(attempts, len(results)-1)]
					attempts++
					return last.err
				}
				err := resume(t.Context(), attempt, func() (int64, error) { return last.written, nil }, slog.New(slog.DiscardHandler))
				if want := results[len(results)-1].err; !errors.Is(err, want) || attempts != len(results) {
					t.Errorf("got %v after %d attempts, want %v after %d", err, attempts, want, len(results))
				}
			})
		})
	}
}

// fakeIngests is a containerd in which each lease has the ingests layer-a and layer-b.
type fakeIngests struct {
	grpc.ClientConnInterface
	aborted []string
}

func (f *fakeIngests) Invoke(_ context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	switch request := request.(type) {
	case *leasesapi.ListResourcesRequest:
		response.(*leasesapi.ListResourcesResponse).Resources = []*leasesapi.Resource{{ID: "layer-a", Type: "ingests"}, {ID: "layer-b", Type: "ingests"}}
	case *contentapi.AbortRequest:
		f.aborted = append(f.aborted, request.GetRef())
	}
	return nil
}

func TestFailedPullDiscardsOnlyItsOwnLayer(t *testing.T) {
	for ref, want := range map[string][]string{"layer-a": {"layer-a"}, "layer-of-another-pull": nil} {
		h, containerd := &Host{hungLimit: time.Minute}, &fakeIngests{}
		err := h.endPull(t.Context(), contentStore{containerd}, &pull{}, fmt.Errorf("failed commit on ref %q: unexpected commit digest", ref))
		if err != nil || !slices.Equal(containerd.aborted, want) {
			t.Errorf("%s: got %v after aborting %q, want to abort %q", ref, err, containerd.aborted, want)
		}
	}
}

func TestLimitOnConnections(t *testing.T) {
	config, err := Config{MaxConcurrentDownloads: 3}.render(false)
	if err != nil || !strings.Contains(string(config), "max_concurrent_downloads = 3\n") {
		t.Errorf("got %v, and the configuration:\n%s", err, config)
	}
}
