// Package imagedir imports a directory of image archives into the container runtime, for nodes
// without a registry. It imports an archive when it appears or changes, and pins its images against
// garbage collection.
//
// A state file records what was imported, so a restart imports nothing again. A file is imported
// once it has stopped changing, so a copy in progress is not an error. If a file becomes invalid,
// its earlier images are retained. If it is removed, its images are unpinned but not deleted.
//
// A text file lists images to pull instead; see [Lists].
//
// The pure function [plan] makes the decisions. Run owns all state, starts no goroutine besides
// fsnotify's, and calls Report and Imported sequentially. Archives and the [Gate] are safe for
// concurrent use.
package imagedir

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

const (
	// period is how often the directory is scanned without an event.
	period = 20 * time.Second
	// checkPeriod is how often the imported images are verified to be present.
	checkPeriod = time.Minute
	// settleTime is how long a file must be unchanged before it is imported, or missing before it is
	// forgotten.
	settleTime = 2 * time.Second
	// incompleteTimeout is how long an incomplete file may stay unchanged before it is reported.
	incompleteTimeout = 10 * time.Second
	// debounceDelay is how long events are coalesced before a scan. A copy causes thousands.
	debounceDelay = 300 * time.Millisecond
	// initialBackoff and maxBackoff bound the delay before retrying an import that the runtime
	// failed.
	initialBackoff = 10 * time.Second
	maxBackoff     = 10 * time.Minute
)

// runtime is the image store. Its methods are called sequentially.
type runtime interface {
	// Image returns the ID of the named image, or "" if there is none, and whether it is pinned.
	Image(ctx context.Context, ref string) (id string, pinned bool, err error)
	// Import imports an archive of the given images and pins them. When it
	// returns, pods can use them.
	Import(ctx context.Context, archive io.Reader, images []ociimage.Named) error
	// Pin sets whether the named image is exempt from garbage collection.
	Pin(ctx context.Context, ref string, pinned bool) error
}

// Config configures a Dir.
type Config struct {
	// Dir is the absolute path of the directory. It need not exist.
	Dir string
	// StateFile records the imports across restarts. Its directory must exist.
	StateFile string
	// Runtime receives the images. If it is nil, nothing is imported.
	Runtime runtime
	// Unused is the problem that is reported for each archive if Runtime is nil.
	Unused Unused
	// Report receives the complete list of problems whenever it changes.
	Report func(problems []manifest.Problem)
	// Imported receives the fully qualified names of newly imported images. isUpdate is false for an archive
	// that is older than the state file. A restore drops that file, so the node may have imported the archive before.
	Imported func(refs []string, isUpdate bool)
	// Gate, if not nil, is updated after each scan and import.
	Gate *Gate
	// Lists, if not nil, receives the text files of the directory.
	Lists *Lists
	// Metrics is optional.
	Metrics prometheus.Registerer
	// Log receives each import, and each problem when it appears or clears.
	Log *slog.Logger
}

// Unused explains why archives are not imported, and what to do instead.
type Unused struct {
	Message string
	Hint    shellword.Remedy
}

// A State is the import status of an archive.
type State string

// The states of an archive.
const (
	Waiting   State = "waiting" // the file is not complete yet
	Importing State = "importing"
	Imported  State = "imported"
	Invalid   State = "wrong" // see the archive's problem; earlier images are retained
)

// An Archive is one file in the directory.
type Archive struct {
	File   string   // base name
	Images []string // fully qualified names of its imported images
	State  State
}

// A Dir watches one directory.
type Dir struct {
	cfg     Config
	log     *slog.Logger
	metrics *metrics
	watch   watch
	period  time.Duration // overridden by tests

	// Run owns the fields below.
	files       map[string]fileState        // the archives in the directory, by file name
	records     map[string]record           // the imported archives, by file name
	problems    map[string]manifest.Problem // by file name; "" is the directory
	ignored     map[string]bool             // the other files, which have been logged once
	lastCheck   time.Time                   // when the images were last verified
	pendingRefs map[string]bool             // image names that the current reconcile may give to another image
	reported    []manifest.Problem          // the last argument of Report
	saved       string                      // the content of the state file

	mu struct {
		sync.Mutex
		archives []Archive
	}
}

// New returns a watcher of cfg.Dir. It starts nothing.
func New(cfg Config) *Dir {
	if cfg.Gate == nil {
		cfg.Gate = NewGate()
	}
	return &Dir{
		cfg: cfg, log: cfg.Log.With("dir", cfg.Dir), metrics: newMetrics(cfg.Metrics), watch: watch{open: fsnotify.NewWatcher}, period: period,
		files: map[string]fileState{}, records: map[string]record{}, problems: map[string]manifest.Problem{}, ignored: map[string]bool{},
		pendingRefs: map[string]bool{},
	}
}

// Archives returns the current archives, sorted by name.
func (d *Dir) Archives() []Archive {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.mu.archives)
}

// Run watches and imports until ctx is done, and then returns nil. It fails on a state file from a
// newer release, which it must not overwrite.
func (d *Dir) Run(ctx context.Context) error {
	defer d.watch.close()
	defer d.cfg.Gate.set(nil)
	if err := d.restore(); err != nil {
		return err
	}
	if d.saved == "" && d.cfg.Runtime != nil {
		d.inherit()
	}
	tick := notify.NewTicker(d.period)
	defer tick.Stop()
	for {
		d.watch.follow(d.cfg.Dir, d.log)
		d.scan(time.Now())
		d.updateGate()
		next := d.reconcile(ctx)
		clear(d.pendingRefs)
		d.publish("")
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-due:
		case <-d.cfg.Gate.rescan:
		case <-d.watch.events():
			if !d.watch.debounce(ctx, debounceDelay) {
				return nil
			}
		case err := <-d.watch.errors():
			d.log.Debug("directory watch failed", "err", err) // events were lost, so scan again
		}
	}
}

// reconcile performs the steps that are due. It returns when the next step is due, or zero if none
// is scheduled.
func (d *Dir) reconcile(ctx context.Context) (next time.Time) {
	if d.cfg.Runtime == nil {
		return time.Time{}
	}
	for {
		steps, next := plan(time.Now(), d.files, d.records, d.lastCheck)
		if len(steps) == 0 || ctx.Err() != nil {
			return next
		}
		checking := false
		for _, s := range steps {
			switch s.verb {
			case load:
				d.load(ctx, s.file)
			case forget:
				d.forget(ctx, s.file)
			case check:
				checking = true
				d.check(ctx, s.file)
			}
			if ctx.Err() != nil {
				return time.Time{}
			}
			d.save()
		}
		if checking {
			d.lastCheck = time.Now()
		}
	}
}

// publish updates Archives and the metrics, and reports changed problems. loading is the file being
// imported, if any.
func (d *Dir) publish(loading string) {
	var all []Archive
	imported := 0
	for _, file := range slices.Sorted(maps.Keys(d.files)) {
		a := Archive{File: file, State: Waiting}
		r, known := d.records[file]
		for _, img := range r.Images {
			a.Images = append(a.Images, img.Ref)
		}
		_, invalid := d.problems[file]
		switch {
		case file == loading:
			a.State = Importing
		case invalid:
			a.State = Invalid
		case known && r.same(d.files[file].stamp):
			a.State = Imported
			imported++
		}
		all = append(all, a)
	}

	d.mu.Lock()
	d.mu.archives = all
	d.mu.Unlock()
	d.updateGate()

	var problems []manifest.Problem
	for _, file := range slices.Sorted(maps.Keys(d.problems)) {
		problems = append(problems, d.problems[file])
	}

	d.metrics.observe(imported, problems)
	if slices.Equal(problems, d.reported) {
		return
	}
	d.reported = problems
	d.cfg.Report(problems)
}
