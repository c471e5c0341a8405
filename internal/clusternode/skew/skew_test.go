package skew

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// A fakeServer responds with its version, or fails if it has none.
type fakeServer struct {
	info     *apiversion.Info
	requests int
}

func (s *fakeServer) version(context.Context) (*apiversion.Info, error) {
	s.requests++
	if s.info == nil {
		return nil, errors.New("too many requests")
	}
	return s.info, nil
}

func (s *fakeServer) newTracker(stateFile string) *Tracker {
	return NewTracker(Config{ServerVersion: s.version, StateFile: stateFile, Log: slog.New(slog.DiscardHandler)})
}

func wantVersion(t *testing.T, tracker *Tracker, want string) {
	t.Helper()
	if got := tracker.KubeletVersion(t.Context()); got != want {
		t.Errorf("the kubelet reports %s, want %s", got, want)
	}
}

func TestVersions(t *testing.T) {
	for name, test := range map[string]struct {
		server   apiversion.Info
		reported string
		problem  string // a substring of Check's error; empty for none
	}{
		"too old":           {apiversion.Info{GitVersion: "v1.33.9"}, "v1.33.0+holdfast", "needs 1.34 or later"},
		"the oldest":        {apiversion.Info{GitVersion: "v1.34.3"}, "v1.34.0+holdfast", ""},
		"a provider's":      {apiversion.Info{GitVersion: "v1.35.1-eks-113cf36", EmulationMajor: "1", EmulationMinor: "35+"}, "v1.35.0+holdfast", ""},
		"an emulated one":   {apiversion.Info{GitVersion: "v1.38.0", EmulationMajor: "1", EmulationMinor: "36"}, "v1.36.0+holdfast", ""},
		"an earlier patch":  {apiversion.Info{GitVersion: "v1.37.0"}, version.Kubernetes, ""},
		"the newest":        {apiversion.Info{GitVersion: "v1.40.5"}, version.Kubernetes, ""},
		"too new":           {apiversion.Info{GitVersion: "v1.41.0"}, version.Kubernetes, "needs 1.40 or earlier"},
		"without a version": {apiversion.Info{}, version.Kubernetes, "parse"},
	} {
		t.Run(name, func(t *testing.T) {
			server := &fakeServer{info: &test.server}
			wantVersion(t, server.newTracker(filepath.Join(t.TempDir(), "state")), test.reported)

			err := Check(&test.server)
			if test.problem == "" && err != nil {
				t.Errorf("Check: %v", err)
			}
			if test.problem != "" && (err == nil || !strings.Contains(err.Error(), test.problem)) {
				t.Errorf("Check: %v, want %q", err, test.problem)
			}
		})
	}
}

func TestTracker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stateFile := filepath.Join(t.TempDir(), "state")
		if err := os.WriteFile(stateFile, []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		server := &fakeServer{info: &apiversion.Info{GitVersion: "v1.34.3"}}
		tracker := server.newTracker(stateFile)
		compareFor := func(d time.Duration, want string) {
			t.Helper()
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
				wantVersion(t, tracker, want)
			}
		}

		compareFor(recheckInterval/2, "v1.34.0+holdfast")
		if server.requests != 1 {
			t.Errorf("%d requests in half an hour, want 1", server.requests)
		}

		// After a restart, the stored version applies for as long as the requests fail.
		*server = fakeServer{}
		tracker = server.newTracker(stateFile)
		compareFor(10*time.Minute, "v1.34.0+holdfast")
		if server.requests < 2 || server.requests > 8 {
			t.Errorf("%d failed requests in ten minutes, want 2 to 8", server.requests)
		}

		// The kubelet follows an upgrade of the control plane, and stores it.
		for _, upgrade := range []struct{ server, reported string }{{"v1.35.0", "v1.35.0+holdfast"}, {"v1.37.0", version.Kubernetes}} {
			server.info = &apiversion.Info{GitVersion: upgrade.server}
			time.Sleep(recheckInterval)
			wantVersion(t, tracker, upgrade.reported)
			wantVersion(t, new(fakeServer).newTracker(stateFile), upgrade.reported)
		}
	})
}
