package gitrepo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

// Config configures a Repository. Only Settings may be zero.
type Config struct {
	Settings gitconfig.Settings
	Node     string

	// FindBinary returns the path of holdfast-git.
	FindBinary func() (string, error)
	// StateFile stores the applied revision, and Parser restores its documents.
	StateFile string
	Parser    *manifest.Parser
	// CheckoutDir is created for each new commit, and removed after its check. Its parent must exist.
	CheckoutDir string
	// Check reads a checkout. See [Checkout.Read].
	Check func(Checkout) (manifestdir.Set, error)
	// HasObjects reports whether documents of a revision are active.
	HasObjects func() bool

	// Publish receives each revision. It is called from New and Run, and must not block.
	Publish func(manifestdir.Revision)
	Log     *slog.Logger
}

// A Repository follows one repository.
type Repository struct {
	cfg      Config
	requests chan func(context.Context)
	// shared is a copy of state, which other goroutines may read.
	shared atomic.Pointer[state]

	state state // owned by Run
}

// New reads and publishes the stored revision. It returns nil for a node that has neither a repository
// nor a stored revision.
func New(cfg Config) *Repository {
	r := &Repository{cfg: cfg, requests: make(chan func(context.Context))}
	r.restore()
	if !cfg.Settings.IsSet() && !r.state.hasStoredRevision() {
		return nil
	}
	if r.state.damage != nil {
		cfg.Log.Warn("cannot read the stored revision; retaining its objects", "err", r.state.damage)
	}
	r.publish()
	return r
}

func (r *Repository) restore() {
	r.state.applied, r.state.damage = load(r.cfg.StateFile, r.cfg.Parser)
}

func (r *Repository) publish() {
	r.cfg.Publish(r.state.revision(r.cfg.Settings.IsSet()))
	r.share()
}

func (r *Repository) share() { r.shared.Store(new(r.state)) }

// Run polls until ctx is done, and then returns nil.
func (r *Repository) Run(ctx context.Context) error {
	interval := r.cfg.Settings.IntervalOrDefault()
	delay := r.state.startDelay(interval)
	for {
		var due <-chan time.Time
		if r.cfg.Settings.IsSet() {
			due = time.After(delay)
		}
		select {
		case <-ctx.Done():
			return nil
		case request := <-r.requests:
			request(ctx)
		case <-due:
			r.poll(ctx, pollOptions{})
		}
		delay = r.state.pollDelay(interval)
	}
}

// do runs f in the goroutine of Run, and returns its error.
func (r *Repository) do(ctx context.Context, f func(context.Context) error) error {
	done := make(chan error, 1)
	select {
	case r.requests <- func(ctx context.Context) { done <- f(ctx) }:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// pollOptions modify a poll that the operator requests. They are zero for a scheduled poll.
type pollOptions struct {
	// recheck is set if a commit that is rejected or has problems is to be downloaded and checked again.
	recheck bool
	// confirm is the parameter of [Repository.Fetch].
	confirm string
}

// ErrNotConfigured is returned by Fetch on a node whose settings name no repository.
var ErrNotConfigured = errors.New("the node's settings have no manifestRepository")

// Fetch polls now, and checks a rejected or invalid commit again. A rejection is not an error; see [Repository.Status].
// confirm is empty, or a prefix of a commit's hash. That commit is accepted even if it removes all objects.
func (r *Repository) Fetch(ctx context.Context, confirm string) error {
	if !r.cfg.Settings.IsSet() {
		return ErrNotConfigured
	}
	return r.do(ctx, func(ctx context.Context) error {
		r.poll(ctx, pollOptions{recheck: true, confirm: confirm})
		if ctx.Err() != nil {
			return errors.New("the node is stopping")
		}
		return r.state.failure
	})
}

// Forget deletes the stored revision of a repository that is no longer configured, which removes its
// objects.
func (r *Repository) Forget(ctx context.Context) error {
	if r.cfg.Settings.IsSet() {
		return errors.New(`the node follows the repository: remove manifestRepository from its settings, and run "holdfast restart" first`)
	}
	return r.do(ctx, func(context.Context) error {
		if err := filetree.Remove(r.cfg.StateFile); err != nil {
			return err
		}
		r.cfg.Log.Info("deleted the stored revision")
		r.state = state{}
		r.publish()
		return nil
	})
}

// poll fetches, and records the outcome.
func (r *Repository) poll(ctx context.Context, options pollOptions) {
	if r.state.damage != nil {
		r.restore() // the encryption key may have appeared
		r.publish()
	}

	err := r.update(ctx, options)
	if ctx.Err() != nil {
		return
	}
	wasFailing := r.state.failure != nil
	switch {
	case err != nil && !wasFailing:
		r.cfg.Log.Warn("cannot fetch the manifest repository; keeping the last good revision", "err", err)
	case err == nil && wasFailing:
		r.cfg.Log.Info("the manifest repository is reachable again")
	}
	r.state.recordPoll(err, time.Now())
	r.share()
}

// update applies or rejects the commit that the ref points to.
func (r *Repository) update(ctx context.Context, options pollOptions) (err error) {
	binary, err := r.cfg.FindBinary()
	if err != nil {
		return err
	}
	if err := filetree.Remove(r.cfg.CheckoutDir); err != nil { // a killed agent leaves it behind
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(r.cfg.CheckoutDir)) }()

	selection := r.selection()
	known := r.state.knownCommits(selection, options.recheck, time.Now())
	fetched, err := fetch(ctx, binary, r.cfg.Settings, r.cfg.Settings.PathsOf(r.cfg.Node), known, r.cfg.CheckoutDir)
	if err != nil {
		return err
	}
	r.state.lastContact = time.Now()

	if !slices.Contains(known, fetched.Commit) {
		r.state.recordCheck(fetched.Commit, r.cfg.Settings.IntervalOrDefault(), time.Now())
		return r.consider(fetched, selection, options)
	}
	if r.state.isApplied(fetched.Commit, selection) {
		r.state.rejected = nil // the ref may have returned from a rejected commit
	}
	return nil
}

// readerVersion changes whenever a release reads the same commit differently.
const readerVersion = 2

// selection returns a digest of the address, the ref, the paths and the allowed signers. These settings decide
// whether a commit is accepted and which documents it has, so a commit is checked again when they change.
// The digest also covers readerVersion.
func (r *Repository) selection() string {
	s := r.cfg.Settings
	signers, _ := os.ReadFile(s.AllowedSignersFile) // the fetch reports an error
	text := fmt.Appendf(nil, "%d %q %q %q %q", readerVersion, s.Address(), s.RefOrDefault(), s.PathsOf(r.cfg.Node), signers)
	return fmt.Sprintf("%x", sha256.Sum256(text))[:16]
}

// consider checks a commit that has been downloaded, and applies or rejects it.
func (r *Repository) consider(fetched result, selection string, options pollOptions) error {
	rejected := rejection{commit: fetched.Commit, subject: fetched.Subject, selection: selection}
	if fetched.Rejected != "" {
		rejected.problems = []manifest.Problem{{Reason: manifest.ReasonRejected, Message: fetched.Rejected}}
		r.reject(rejected)
		return nil
	}

	settings := r.cfg.Settings
	checkout := Checkout{Dir: r.cfg.CheckoutDir, Paths: settings.PathsOf(r.cfg.Node), Omitted: fetched.Omitted, InLFS: fetched.InLFS, Previous: r.state.revision(true)}
	set, err := r.cfg.Check(checkout)
	if err != nil {
		return fmt.Errorf("read the commit %s: %w", short(fetched.Commit), err)
	}

	isConfirmed := options.confirm != "" && strings.HasPrefix(fetched.Commit, options.confirm)
	removesAll := len(set.Documents) == 0 && r.hasObjects()
	needsConfirmation := removesAll && !isConfirmed
	switch {
	case !set.Known, len(set.Invalid) > 0 && r.state.applied == nil && r.hasObjects():
		// Without the stored revision, an invalid file could not retain its documents.
		rejected.problems = set.Problems
		r.reject(rejected)
		return nil
	case needsConfirmation && !checkout.allowsEmpty():
		rejected.removesAll = true
		r.reject(rejected)
		return nil
	}

	return r.accept(&revision{
		origin: origin{
			Address: settings.Address(), Ref: settings.RefOrDefault(), Paths: checkout.Paths, Selection: selection,
			Commit: fetched.Commit, Subject: fetched.Subject, Accepted: time.Now().UTC().Truncate(time.Second), Ignored: set.Ignored,
			Problems: set.Problems, Invalid: set.Invalid, Bases: set.Bases,
		},
		documents: set.Documents,
	})
}

// hasObjects reports whether an empty revision would remove anything.
func (r *Repository) hasObjects() bool {
	if r.state.applied != nil {
		return len(r.state.applied.documents) > 0
	}
	return r.state.damage != nil || r.cfg.HasObjects()
}

func (r *Repository) reject(rejected rejection) {
	r.state.reject(rejected, time.Now())
	if r.state.checks == 1 {
		r.cfg.Log.Warn("rejected a commit; keeping the last good revision", "commit", short(rejected.commit), "problem", rejected.reason())
	}
}

func (r *Repository) accept(accepted *revision) error {
	if r.state.isApplied(accepted.Commit, accepted.Selection) && slices.Equal(r.state.applied.Problems, accepted.Problems) {
		r.state.rejected = nil
		return nil
	}

	// A revision that is not stored is not applied. The next start would return to the older revision, whose
	// applications may be unable to read the data that the newer applications have written.
	if err := save(r.cfg.StateFile, accepted); err != nil {
		return fmt.Errorf("store the commit %s: %w", short(accepted.Commit), err)
	}
	r.cfg.Log.Info("applying a commit", "commit", short(accepted.Commit))
	r.state.applied = accepted
	r.state.damage = nil
	r.state.rejected = nil
	r.publish()
	return nil
}
