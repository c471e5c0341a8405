// Package reloader reloads the provisioner's settings from their directory. An invalid
// configuration is reported, and the last valid one remains active.
package reloader

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Config configures a Reloader. All fields are required.
type Config struct {
	Dir    string
	Period time.Duration
	// Changed is called after the settings were replaced. It must not block.
	Changed func()
	// Warn reports a problem of the node.
	Warn func(reason, message string)
	// Valid is set to 0 while the configuration on disk is invalid, else to 1.
	Valid prometheus.Gauge
	Log   *slog.Logger
}

// A Reloader provides the active settings.
type Reloader struct {
	cfg      Config
	loader   settings.Loader // used by Run only
	current  atomic.Pointer[settings.Settings]
	problems atomic.Pointer[[]string] // of the last reload; never nil
}

// New loads the settings, and fails if they are not valid.
func New(cfg Config) (*Reloader, error) {
	s, _, err := settings.Load(cfg.Dir) // Run reports the warnings
	if err != nil {
		return nil, err
	}
	r := &Reloader{cfg: cfg}
	r.current.Store(s)
	r.problems.Store(new([]string))
	return r, nil
}

// Settings returns the same pointer for as long as nothing changes. It is safe
// for concurrent use.
func (r *Reloader) Settings() *settings.Settings { return r.current.Load() }

// Problems returns the warnings, or the error, of the last reload. It is safe for concurrent use.
func (r *Reloader) Problems() []string { return *r.problems.Load() }

// Run reloads the directory periodically until ctx is done.
func (r *Reloader) Run(ctx context.Context) error {
	for {
		r.reload()
		if !retry.Sleep(ctx, notify.UntilTick(r.cfg.Period)) {
			return nil
		}
	}
}

func (r *Reloader) reload() {
	s, problems, err := r.loader.Load(r.cfg.Dir)
	valid := 1.0
	if err != nil {
		valid = 0
		problems = []string{"keeping the last valid configuration: " + err.Error()}
	} else if !reflect.DeepEqual(s, r.Settings()) {
		r.current.Store(s)
		r.cfg.Log.Info("configuration reloaded", "dir", r.cfg.Dir)
		r.cfg.Changed()
	}

	r.cfg.Valid.Set(valid)
	for _, problem := range problems {
		if !slices.Contains(r.Problems(), problem) {
			r.cfg.Warn(lifecycle.ReasonBadConfig, problem)
		}
	}
	r.problems.Store(&problems)
}
