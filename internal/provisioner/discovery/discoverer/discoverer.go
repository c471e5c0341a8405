// Package discoverer scans the discovery directories into the volume cache: whenever the host's
// devices, mounts or the configuration change, and periodically for changes that the kernel does
// not report. It makes no decisions.
package discoverer

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Config configures a Discoverer. All fields but Prepare are required.
type Config struct {
	Cache     *volumecache.Cache
	Inventory *diskprobe.Inventory
	// Settings returns the active configuration.
	Settings func() *settings.Settings
	// Acquire locks the state directory and dirs against other provisioners.
	Acquire func(dirs ...string) error
	// Prepare is called before the directory of a class is scanned.
	Prepare func(settings.Class) error
	// Reserved is the name of an entry that is never a volume.
	Reserved string
	// Watch receives, after each scan, the changes that must trigger Changed. If they differ from the last, it
	// must trigger Changed too, because it may have missed one of them.
	Watch   func(Interest)
	Changed notify.Signal
	Period  time.Duration
	// Warn reports a problem of the node.
	Warn func(reason, message string)
}

const (
	// maxScanDelay bounds the pause after a scan.
	maxScanDelay = 50 * time.Millisecond
	// maxScanCredit is how long scans may run back to back after a rest. A new volume causes two: one for its
	// directory, and one for its mount.
	maxScanCredit = 100 * time.Millisecond
)

// A pacer limits scans to half of the time, because changes come in bursts. Time
// without a scan counts as credit. The zero value is ready for use.
type pacer struct{ credit time.Duration }

// pause returns the pause after a scan that took the given time, and that followed a rest.
func (p *pacer) pause(rest, took time.Duration) time.Duration {
	left := min(p.credit+rest, maxScanCredit) - took
	p.credit = max(left, 0)
	return min(max(-left, 0), maxScanDelay)
}

// A Discoverer updates the discovery entries in a cache.
type Discoverer struct {
	cfg     Config
	scanned chan struct{} // closed by Run
}

// New returns a discoverer.
func New(cfg Config) *Discoverer {
	return &Discoverer{cfg: cfg, scanned: make(chan struct{})}
}

// Scanned is closed after the first scan.
func (d *Discoverer) Scanned() <-chan struct{} { return d.scanned }

// Run scans until ctx is done.
func (d *Discoverer) Run(ctx context.Context) error {
	// The state directory is acquired even if there is no class to scan. It may have the records of
	// classes that are no longer configured.
	if err := d.cfg.Acquire(); err != nil {
		d.cfg.Warn(lifecycle.ReasonClassFailed, err.Error())
	}
	d.Scan(ctx)
	if ctx.Err() != nil {
		return nil
	}

	close(d.scanned)
	var pace pacer
	for {
		resting := time.Now()
		select {
		case <-ctx.Done():
			return nil
		case <-d.cfg.Changed:
		case <-time.After(notify.UntilTick(d.cfg.Period)):
		}
		start := time.Now()
		d.Scan(ctx)
		retry.Sleep(ctx, pace.pause(start.Sub(resting), time.Since(start)))
	}
}

// Scan scans once. It must not be called concurrently with Run.
func (d *Discoverer) Scan(ctx context.Context) {
	last := d.cfg.Cache.Scan()
	scan := &volumecache.Scan{
		Settings: d.cfg.Settings(),
		Entries:  make(map[string]*volumecache.Entry, len(last.Entries)),
		Failed:   map[string]error{},
	}
	for _, name := range scan.Settings.ClassNames() {
		err := d.scanClass(ctx, scan, name)
		if ctx.Err() != nil {
			return // an incomplete scan would report entries as vanished
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("class %q: %w", name, err)
		scan.Failed[name] = err
		if err.Error() != fmt.Sprint(last.Failed[name]) {
			d.cfg.Warn(lifecycle.ReasonClassFailed, err.Error())
		}
	}
	d.cfg.Cache.SetScan(scan)
	d.cfg.Watch(interestOf(scan))
}

// scanClass adds the entries of a class. An entry that several classes select is assigned to the
// first that can use it.
func (d *Discoverer) scanClass(ctx context.Context, scan *volumecache.Scan, name string) error {
	class := scan.Settings.StorageClassMap[name]
	if d.cfg.Prepare != nil {
		if err := d.cfg.Prepare(class); err != nil {
			return err
		}
	}

	entries, err := d.cfg.Inventory.Scan(ctx, class.MountDir, func(entry string) bool {
		return entry != d.cfg.Reserved && class.Matches(entry)
	})
	if err != nil {
		return err
	}

	// The directory is locked only after the scan. The scan has a timeout, so its success proves that
	// the directory responds.
	if err := d.cfg.Acquire(class.MountDir); err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(class.HostDir, e.Name)
		earlier := scan.Entries[path]
		isAssigned := earlier != nil && scan.Settings.StorageClassMap[earlier.Class].Accepts(e.Kind)
		if !isAssigned {
			scan.Entries[path] = &volumecache.Entry{Entry: e, Class: name}
		}
	}
	return nil
}
