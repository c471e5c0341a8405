package nodeshutdown

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// Polling for logind to reload its configuration takes at most 3s, as in upstream's node shutdown
// manager.
const (
	reloadPollInterval = 100 * time.Millisecond
	reloadPolls        = 31
)

// Allow ensures that logind honors a delay inhibitor for at least wait. If the configured limit is
// shorter, Allow writes a drop-in file and makes logind reload. Several nodes on one host do not
// undo each other's settings, because the file with the longest delay sorts last.
func (l *Logind) Allow(ctx context.Context, wait time.Duration) error {
	current, err := l.maxDelay(ctx)
	if err != nil || current >= wait {
		return err
	}
	if err := l.writeDropIn(wait); err != nil {
		return fmt.Errorf("%w (%v of %v): %w", errTooShort, current, wait, err)
	}
	if err := l.reload(ctx); err != nil {
		return fmt.Errorf("%w (%v of %v): %w", errTooShort, current, wait, err)
	}
	ticker := time.NewTicker(reloadPollInterval)
	defer ticker.Stop()
	for range reloadPolls {
		current, err = l.maxDelay(ctx)
		if err != nil || current >= wait {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
	const remedy = `raise InhibitDelayMaxSec in the last file that "systemd-analyze cat-config systemd/logind.conf" shows with it`
	return fmt.Errorf("%w (%v of %v): another drop-in sets a shorter delay; %s", errTooShort, current, wait, remedy)
}

// writeDropIn replaces this node's drop-in file. logind sorts the drop-ins of all its directories by name, and the last
// wins. Names need not begin with a number: Ubuntu's unattended-upgrades-logind-maxdelay.conf sets 30 s.
func (l *Logind) writeDropIn(wait time.Duration) error {
	if err := os.MkdirAll(l.cfg.Dir, 0o755); err != nil {
		return err
	}
	seconds := int64((wait + time.Second - 1) / time.Second)
	path := filepath.Join(l.cfg.Dir, fmt.Sprintf("zz-holdfast-%06d-%s.conf", seconds, l.cfg.Name))
	text := fmt.Sprintf("# Written by holdfast, so that pods can terminate gracefully when the host shuts down.\n[Login]\nInhibitDelayMaxSec=%d\n", seconds)
	if err := atomicfile.Write(path, []byte(text), 0o644); err != nil {
		return err
	}
	return removeDropIns(l.cfg, path)
}

// RemoveLogindOverride removes the drop-in file that Allow wrote, if any. The change takes effect
// when logind next reloads.
func RemoveLogindOverride(cfg LogindConfig) error {
	return removeDropIns(cfg.withDefaults(), "")
}

// removeDropIns deletes this node's drop-in files other than except, with or without a number before their names.
func removeDropIns(cfg LogindConfig, except string) error {
	paths, err := filepath.Glob(filepath.Join(cfg.Dir, "*zz-holdfast-??????-"+cfg.Name+".conf"))
	if err != nil {
		return err
	}
	var errs []error
	for _, path := range paths {
		if path == except {
			continue
		}
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
