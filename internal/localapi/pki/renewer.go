package pki

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// authority reissues the certificates that are due.
type authority interface {
	Renew() (renewed []string, err error)
}

// RenewerConfig configures a Renewer.
type RenewerConfig struct {
	Authority authority
	// Renewed is called with the names of the reissued certificates, to apply them. An error is
	// logged, and the call is retried at the next check. May be nil.
	Renewed func(names []string) error
	// Interval is the time between two checks. Default: a minute.
	Interval time.Duration
	Log      *slog.Logger
}

const defaultInterval = time.Minute

// A Renewer renews the certificates of one CA. It polls rather than sleeping until a certificate is due,
// because the clock can jump by years when it is first set, and because the required names change
// with the host's addresses.
type Renewer struct {
	cfg       RenewerConfig
	pending   []string // renewed but not yet applied
	lastError string   // the last error that was logged
}

// NewRenewer returns a Renewer.
func NewRenewer(cfg RenewerConfig) *Renewer {
	if cfg.Interval == 0 {
		cfg.Interval = defaultInterval
	}
	if cfg.Renewed == nil {
		cfg.Renewed = func([]string) error { return nil }
	}
	return &Renewer{cfg: cfg}
}

// Run renews until ctx is done.
func (r *Renewer) Run(ctx context.Context) error {
	tick := notify.NewTicker(r.cfg.Interval)
	defer tick.Stop()
	for {
		r.check()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *Renewer) check() {
	renewed, err := r.cfg.Authority.Renew()
	for _, name := range renewed {
		r.cfg.Log.Info("certificate renewed", "file", name)
	}

	r.pending = append(r.pending, renewed...)
	if len(r.pending) > 0 {
		errUse := r.cfg.Renewed(r.pending)
		if errUse == nil {
			r.pending = nil
		}
		err = errors.Join(err, errUse)
	}

	message := ""
	if err != nil {
		message = err.Error()
	}
	if message != "" && message != r.lastError {
		r.cfg.Log.Error("cannot renew certificates", "err", err)
	}
	r.lastError = message
}
