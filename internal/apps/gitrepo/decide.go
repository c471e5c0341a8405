package gitrepo

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// firstBackoff is short, because the network is often not up yet when a node starts.
	firstBackoff = 5 * time.Second
	// maxStartDelay spreads the first polls of the nodes that return from one power cut.
	maxStartDelay = 10 * time.Second
	// maxRecheckBackoff limits the time between the downloads of a commit that the node cannot decrypt.
	maxRecheckBackoff = time.Hour
)

// state is what the loop carries from one poll to the next. The values that it points to are never
// changed, so other goroutines can read a shallow copy.
type state struct {
	// applied is the last accepted commit. It is nil if there is none, or if damage is set.
	applied *revision
	// damage is why the stored revision is unreadable, or nil.
	damage error

	// checked is the last commit that was downloaded, checks times in a row. If it has a Secret that cannot be
	// decrypted, it is read again at recheckAt, because the host may get the key without a new commit.
	checked   string
	checks    int
	recheckAt time.Time

	rejected *rejection // nil unless the ref points to a rejected commit

	// lastContact is the time of the last successful fetch of this process, or zero.
	lastContact time.Time
	// failure is the error of the last poll, or nil.
	failure error
	// failures counts the consecutive failed polls, the first of which was at failingSince.
	failures     int
	failingSince time.Time
}

// A rejection is a commit that the node has not accepted, with the reason.
type rejection struct {
	commit, subject string
	// selection is the digest of the settings with which the commit was checked. See [Repository.selection].
	selection string
	since     time.Time
	problems  []manifest.Problem
	// removesAll is set if the commit is valid, and waits for a confirmation.
	removesAll bool
}

// revision returns what the reader of the manifest directory is to apply.
func (s state) revision(isConfigured bool) manifestdir.Revision {
	if a := s.applied; a != nil {
		return manifestdir.Revision{
			Commit: a.Commit, Documents: a.documents, Problems: a.Problems, Invalid: a.Invalid, Roots: roots(a.Paths), Bases: a.Bases,
		}
	}
	isLost := s.damage != nil
	return manifestdir.Revision{Unknown: isConfigured || isLost, Lost: isLost}
}

// isApplied reports whether a commit has been accepted with the settings of this selection.
func (s state) isApplied(commit, selection string) bool {
	if s.applied == nil {
		return false
	}
	return s.applied.Commit == commit && s.applied.Selection == selection
}

// hasStoredRevision reports whether a revision is stored, even an unreadable one.
func (s state) hasStoredRevision() bool { return s.applied != nil || s.damage != nil }

// knownCommits returns the commits whose download would change nothing. If recheck is set, a commit that is
// rejected or has problems is not among them.
func (s state) knownCommits(selection string, recheck bool, now time.Time) []string {
	stale := func(problems []manifest.Problem) bool {
		undecrypted := slices.ContainsFunc(problems, func(p manifest.Problem) bool { return p.Reason == manifest.ReasonDecryption })
		return recheck || undecrypted && now.After(s.recheckAt)
	}
	var known []string
	if a := s.applied; a != nil && a.Selection == selection && (len(a.Problems) == 0 || !stale(a.Problems)) {
		known = append(known, a.Commit)
	}
	if r := s.rejected; r != nil && r.selection == selection && !stale(r.problems) {
		known = append(known, r.commit)
	}
	return known
}

// recordCheck records that a commit has been downloaded.
func (s *state) recordCheck(commit string, interval time.Duration, now time.Time) {
	if commit != s.checked {
		s.checked = commit
		s.checks = 0
	}
	s.checks++
	s.recheckAt = now.Add(retry.Backoff(s.checks, interval/2, maxRecheckBackoff))
}

// reject records a rejection. If the same commit was rejected before, its time carries over.
func (s *state) reject(r rejection, now time.Time) {
	r.since = now
	if previous := s.rejected; previous != nil && previous.commit == r.commit {
		r.since = previous.since
	}
	s.rejected = &r
}

// recordPoll records the outcome of a poll. err may be nil.
func (s *state) recordPoll(err error, now time.Time) {
	s.failure = err
	if err == nil {
		s.failures = 0
		s.failingSince = time.Time{}
		return
	}
	if s.failures == 0 {
		s.failingSince = now
	}
	s.failures++
}

// startDelay returns the time until the first poll. A node without a revision has nothing to run, so
// it polls at once.
func (s state) startDelay(interval time.Duration) time.Duration {
	if s.applied == nil {
		return 0
	}
	return rand.N(min(interval, maxStartDelay))
}

// pollDelay returns the time until the next poll: the interval with 10% jitter, or a backoff after a failure.
func (s state) pollDelay(interval time.Duration) time.Duration {
	if s.failures > 0 {
		return remote.Delay(s.failure, s.failures, min(firstBackoff, interval), 2*interval)
	}
	tenth := interval / 10
	return interval - tenth + rand.N(2*tenth)
}

// staysUnreachable reports whether the polls have failed for long enough to warn.
func (s state) staysUnreachable(interval time.Duration, now time.Time) bool {
	if s.failure == nil {
		return false
	}
	grace := min(3*interval, time.Hour)
	return s.applied == nil || now.Sub(s.failingSince) >= grace
}
