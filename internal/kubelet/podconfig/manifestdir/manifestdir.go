// Package manifestdir watches a directory of manifests and, on every change, publishes the full set of
// active documents and problems. It is the one reader for pods and other objects, so both see the same
// last valid version.
//
// No document leaves the set by accident: a file that becomes unreadable or invalid retains its
// last valid documents, an unreadable directory retains everything, and a document must be missing
// for a settle time before it is removed. A state file, the only file that the package writes,
// preserves this across restarts.
//
// The commit of a repository joins the directory's files as a [Revision].
//
// The pure function [fold] makes the decisions. Run owns all state in one goroutine and calls
// Publish from it.
package manifestdir

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	debounceGap          = 30 * time.Millisecond  // a scan starts after this long without an event
	debounceLimit        = 300 * time.Millisecond // or after this long if events keep arriving
	replaceCheckInterval = time.Second            // how often to check whether a watched directory was replaced
)

// A Set is the full content of the directory. The receiver may retain it but must not modify it.
type Set struct {
	// Documents are the active documents, at most one per key, ordered by file and line.
	Documents []manifest.Document
	// Problems are ordered by file and line. Each has its Since set.
	Problems []manifest.Problem
	// Known is set once the directory has been read, in this run or in a run recorded in the state
	// file. With [Config.Unused], a [Revision] with documents sets it too. Until then Documents is empty,
	// and the receiver must not remove anything.
	Known bool
	// Kept lists the active documents that are retained because their file is invalid or the
	// directory is unreadable.
	Kept []manifest.Key
	// Invalid lists the files whose documents cannot all be read.
	Invalid []InvalidFile
	// Settling lists the files whose change may not be complete; see [Config.Quiet]. Another set follows
	// within seconds.
	Settling []string
	// Commit is the commit of the revision's documents, or "".
	Commit string
	// Roots are the directories at the top of a source, other than ".". They are named like files.
	Roots []string
	// Bases is set only by [Read]; see [ReadConfig.Bases].
	Bases []string
	// Ignored lists the files that are neither manifests nor hidden, and the manifests and kustomizations
	// that a kustomization beside or above them does not use.
	Ignored []string
	// Git is the git operation that is in progress, if any. No document is removed meanwhile.
	Git GitOperation
	// RevisionLost is [Revision.Lost]. Documents may then lack some that were active, so the receiver
	// must prune nothing.
	RevisionLost bool
}

// Config configures a Dir.
type Config struct {
	// Dir is the directory. It need not exist.
	Dir string
	// Optional treats a directory that is gone from its parent as empty, as upstream does. Operators stop
	// a control plane by renaming its directory.
	Optional bool
	// AllowFile lets Dir be a single manifest with any name, as upstream's staticPodPath may be.
	AllowFile bool
	// OtherNames applies to the files that lack the extension of a manifest.
	OtherNames OtherNames
	// PreferOriginals lets a file such as etcd.yaml replace an active copy such as etcd-old.yaml.
	PreferOriginals bool
	// Recursive also reads subdirectories, which upstream ignores. Such a tree may have other content, so
	// it also enables [IgnoreFile], and ignores the YAML and JSON files of other programs. It embeds the
	// charts and values files that HelmCharts name.
	Recursive bool
	// WaitForGit removes no document while git is changing the work tree.
	WaitForGit bool
	// NoRemoval retains every document that goes missing.
	NoRemoval bool
	// Unused states that no document has ever been applied from the directory. A revision is then applied
	// even if the directory has never been readable.
	Unused bool
	// Period is the interval between scans in the absence of events. The default is 20 s, like
	// upstream's fileCheckFrequency.
	Period time.Duration
	// Settle is how long a document must be missing before it is removed. The default is 2 s.
	Settle time.Duration
	// Quiet is how long no document must change before a series of changes counts as complete. Changes are
	// published at once in any case. If it is zero, [Set.Settling] is always empty.
	Quiet time.Duration
	// StateFile persists the active documents across restarts. Its directory must exist. It is
	// written with mode 0600 because it holds Secrets. Without it, a file that is invalid at
	// startup provides no documents.
	StateFile string
	// Parser decodes the files.
	Parser *manifest.Parser
	// Check, if set, returns further problems of a parsed document. A document with problems is
	// treated as invalid.
	Check func(d manifest.Document) []manifest.Problem
	// Gate, if set, can delay an edit. The previous version stays active meanwhile.
	Gate gate
	// Kustomize, if set, builds each directory that has a kustomization file, in
	// place of reading its files and subdirectories one by one. A kustomization
	// that another one includes is not built by itself.
	Kustomize BuildFunc
	// Log receives one line when a problem appears and one when it is resolved.
	Log *slog.Logger
	// Metrics registers the collectors. It may be nil.
	Metrics prometheus.Registerer
	// Publish receives every changed set. It should not block, because it delays the next scan.
	Publish func(ctx context.Context, s Set)
}

func (c Config) withDefaults() Config {
	if c.Period == 0 {
		c.Period = 20 * time.Second
	}
	if c.Gate == nil {
		c.Gate = openGate{}
	}
	if c.Settle == 0 {
		c.Settle = 2 * time.Second
	}
	return c
}

// A Dir watches one directory.
type Dir struct {
	cfg     Config
	log     *slog.Logger
	scanner scanner
	watch   *watch
	metrics *metrics

	state           state
	published       bool                // Publish has been called
	firstScan       time.Time           // time of the first scan
	saved           []manifest.Document // the documents in the state file
	savedBases      []string            // the bases of kustomizations in the state file
	savedInvalid    []InvalidFile       // the invalid files in the state file
	savedDuplicates []string            // the duplicates in the state file
	burst           burst
	waiters         []chan struct{} // of Rescan; sync closes them

	rescans         chan chan struct{}
	shared          sharedState
	revision        atomic.Pointer[Revision] // never nil
	revisionChanged notify.Signal
}

// New returns a watcher of cfg.Dir. It starts nothing.
func New(cfg Config) *Dir {
	cfg = cfg.withDefaults()
	if abs, err := filepath.Abs(cfg.Dir); err == nil {
		cfg.Dir = abs // file events carry absolute paths
	}
	log := cfg.Log.With("dir", cfg.Dir)
	d := &Dir{
		cfg:             cfg,
		log:             log,
		scanner:         newScanner(cfg),
		watch:           newWatch(log),
		metrics:         newMetrics(cfg.Metrics),
		rescans:         make(chan chan struct{}),
		revisionChanged: notify.NewSignal(),
	}
	d.revision.Store(&Revision{})
	return d
}

// Run watches until ctx is done and then returns nil. It fails if the state file was written by a
// newer release, whose data it would otherwise overwrite.
func (d *Dir) Run(ctx context.Context) error {
	defer d.watch.close()
	if err := d.restore(); err != nil {
		return err
	}
	d.shared.put(d.state.set, nil, time.Time{}) // the zero time means that no scan has happened yet
	period := notify.NewTicker(d.cfg.Period)
	defer period.Stop()
	check := notify.NewTicker(replaceCheckInterval)
	defer check.Stop()

	wait := d.sync(ctx)
	due := after(wait)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-period.C:
		case <-due:
		case <-d.cfg.Gate.Changed():
		case <-d.revisionChanged:
		case done := <-d.rescans:
			d.waiters = append(d.waiters, done)
		case <-check.C:
			// Neither a replaced directory nor the recovery from a read error emits a file event.
			if d.watch.replaced() {
				d.log.Debug("a watched directory was replaced")
				d.watch.close()
			} else if !d.watch.lastScan.readError {
				continue
			}
		case e := <-d.watch.events():
			if !d.watch.matters(e.Name) {
				continue
			}
			if !d.debounce(ctx) {
				return nil
			}
		case err := <-d.watch.errors():
			// Events were lost, so rescan.
			d.log.Debug("file events were lost", "err", err)
		}
		wait = d.sync(ctx)
		due = after(wait)
	}
}

// Rescan returns once a scan that began after the call has been published, or has found nothing new. It
// waits for a file that may be half-written, as long as that is among [Set.Settling].
// It is safe for concurrent use, but must not be called from [Config.Publish].
func (d *Dir) Rescan(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case d.rescans <- done:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// after is like time.After, but never fires for 0.
func after(wait time.Duration) <-chan time.Time {
	if wait <= 0 {
		return nil
	}
	return time.After(wait)
}

// debounce waits for a gap between events: saving a file emits several, and the first may be a
// truncation. It reports false if ctx is done.
func (d *Dir) debounce(ctx context.Context) bool {
	end := time.After(debounceLimit)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-d.watch.events():
		case <-end:
			return true
		case <-time.After(debounceGap):
			return true
		}
	}
}

// sync scans the directory, then saves and publishes the result. It returns the time until the next
// scan is due regardless of events, or 0.
func (d *Dir) sync(ctx context.Context) time.Duration {
	d.scanner.last = d.state
	r := d.scanner.scan()
	// A newly watched directory may have changed before its watch was added.
	added := d.watch.update(r)
	if added {
		r = d.scanner.scan()
		d.watch.update(r)
	}
	now := time.Now()
	if d.firstScan.IsZero() {
		d.firstScan = now
	}

	if r.absent && d.cfg.Optional && (len(d.state.active) == 0 || isGoneFromParent(d.cfg.Dir)) {
		r.failed = nil
	}
	r.addRevision(*d.revision.Load())
	r.preferOriginals = d.cfg.PreferOriginals
	r.noRemoval = d.cfg.NoRemoval
	r.unused = d.cfg.Unused

	next, wait := fold(d.state, r, now, d.cfg.Settle)
	edits := next.edits(d.state)
	delayed := d.cfg.Gate.Delay(edits)
	next.revert(d.state, delayed, now)
	wait = sooner(wait, r.rescanAfter)

	incomplete := wait > 0
	if d.cfg.Quiet > 0 && (d.published || incomplete) {
		var left time.Duration
		next.set.Settling, left = d.burst.observe(d.state, next, r, now, d.cfg.Quiet)
		wait = sooner(wait, left)
	}

	// A pod whose manifest was deleted while the agent was stopped must not start for the length of
	// the settle time, so the first set is delayed. Running pods are unaffected: nothing is removed
	// before the first set.
	var publish bool
	if d.published {
		publish = !next.equal(d.state)
	} else {
		publish = !incomplete || now.Sub(d.firstScan) >= d.cfg.Settle
	}

	d.report(d.state.set, next.set)
	d.state = next
	d.shared.put(next.set, r.failed, now)
	d.save()
	if publish {
		d.published = true
		d.metrics.observe(next.set)
		d.cfg.Publish(ctx, next.set)
	}
	unread := func(name string) bool { return r.files[name].unfinished }
	if d.published && !slices.ContainsFunc(next.set.Settling, unread) {
		for _, done := range d.waiters {
			close(done)
		}
		d.waiters = nil
	}
	return wait
}

// isGoneFromParent reports whether a path, or any target in its chain of symlinks, is missing from a directory that
// exists. A missing parent may be a disk that is not mounted.
func isGoneFromParent(path string) bool {
	const maxSymlinks = 40 // as in Linux
	for range maxSymlinks + 1 {
		// The path is not cleaned, because ".." after a symlink is the parent of its target.
		parent, name := filepath.Split(strings.TrimRight(path, "/"))
		if _, err := os.Stat(parent + "."); err != nil {
			return false
		}
		target, err := os.Readlink(parent + name)
		if err != nil {
			return errors.Is(err, fs.ErrNotExist)
		}
		path = target
		if !filepath.IsAbs(target) {
			path = parent + target
		}
	}
	return false
}

// report logs new and resolved problems.
func (d *Dir) report(before, now Set) {
	old := identities(before.Problems)
	current := identities(now.Problems)
	for _, f := range now.Problems {
		if !old[manifest.Identity(f)] {
			d.log.Warn("invalid manifest; keeping the last valid version, if any", "problem", f.String())
		}
	}
	for _, f := range before.Problems {
		if !current[manifest.Identity(f)] {
			d.log.Info("manifest problem resolved", "problem", f.String())
		}
	}
	for _, name := range now.Ignored {
		if !slices.Contains(before.Ignored, name) {
			d.log.Info("ignoring a file in the manifest directory", "file", name)
		}
	}
}

func identities(problems []manifest.Problem) map[manifest.Problem]bool {
	all := make(map[manifest.Problem]bool, len(problems))
	for _, f := range problems {
		all[manifest.Identity(f)] = true
	}
	return all
}
