package skew

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	utilversion "k8s.io/apimachinery/pkg/util/version"
	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// recheckInterval bounds the time to notice an upgrade of the control plane.
	recheckInterval = time.Hour
	// initialBackoff is the delay after the first failed request. It doubles up to recheckInterval.
	initialBackoff = 10 * time.Second
	// requestTimeout is short, because the report of the node's status waits for the request.
	requestTimeout = 3 * time.Second
)

// Config configures a Tracker.
type Config struct {
	// ServerVersion requests the API server's version.
	ServerVersion func(context.Context) (*apiversion.Info, error)
	// StateFile stores the last response, for a start at which the request fails.
	StateFile string
	Log       *slog.Logger
}

// A Tracker follows the version of the API server. It is not safe for concurrent use.
type Tracker struct {
	cfg Config

	server   *utilversion.Version // nil while it is not known
	stored   *utilversion.Version // the content of the state file; nil if it has none
	logged   bool                 // the value of server has been logged
	failures int                  // consecutive requests that have failed
	nextRead time.Time
}

// state is the content of the state file.
type state struct {
	ServerVersion string `json:"serverVersion"`
}

// NewTracker reads the state file. The file is only a cache, so a damaged one is logged and later
// replaced.
func NewTracker(cfg Config) *Tracker {
	stored, err := load(cfg.StateFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Warn("cannot read the stored version of the API server", "path", cfg.StateFile, "err", err)
	}
	return &Tracker{cfg: cfg, server: stored, stored: stored}
}

// KubeletVersion returns the version that the Node reports. It requests the API server's version at
// the first call, and again about once an hour.
func (t *Tracker) KubeletVersion(ctx context.Context) string {
	if !time.Now().Before(t.nextRead) {
		t.refresh(ctx)
	}
	return kubeletVersion(t.server)
}

func (t *Tracker) refresh(ctx context.Context) {
	server, err := t.read(ctx)
	if err != nil {
		t.failures++
		t.nextRead = time.Now().Add(retry.JitteredBackoff(t.failures, initialBackoff, recheckInterval))
		if t.failures == 1 {
			t.cfg.Log.Warn("cannot read the API server's version; will retry", "err", err)
		}
		return
	}

	t.failures = 0
	t.nextRead = time.Now().Add(retry.Jitter(recheckInterval))

	if !t.logged || !server.EqualTo(t.server) {
		t.logVersion(server)
		t.logged = true
	}
	t.server = server

	if server.EqualTo(t.stored) {
		return
	}
	if err := save(t.cfg.StateFile, server); err != nil {
		t.cfg.Log.Warn("cannot store the API server's version", "path", t.cfg.StateFile, "err", err)
		return
	}
	t.stored = server
}

func (t *Tracker) read(ctx context.Context) (*utilversion.Version, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	info, err := t.cfg.ServerVersion(ctx)
	if err != nil {
		return nil, err
	}
	return parse(info)
}

// logVersion logs what a server's version means for the node. An unsupported version does not stop
// the kubelet, which would leave the node's pods unmanaged.
func (t *Tracker) logVersion(server *utilversion.Version) {
	if err := checkSupported(server); err != nil {
		t.cfg.Log.Error("unsupported version of the API server", "err", err)
		return
	}
	t.cfg.Log.Info("read the API server's version", "detail", server.String())
}

func load(path string) (*utilversion.Version, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var s state
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, err
	}
	return utilversion.ParseMajorMinor(s.ServerVersion)
}

func save(path string, server *utilversion.Version) error {
	data, err := json.Marshal(state{ServerVersion: server.String()})
	if err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600)
}
