package gitrepo

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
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

	// checks counts how often the commit has been checked.
	checks int
	// recheckAt is when the commit is checked again, or zero for never. It is set after a failed decryption,
	// because the host may get the key without a new commit.
	recheckAt time.Time
}

// revision returns what the reader of the manifest directory is to apply.
func (s state) revision(isConfigured bool) manifestdir.Revision {
	if s.applied != nil {
		return manifestdir.Revision{Documents: s.applied.documents}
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

// knownCommits returns the commits whose download would change nothing. If recheck is set, a rejected commit
// is not among them.
func (s state) knownCommits(selection string, recheck bool, now time.Time) []string {
	var known []string
	if s.applied != nil && s.applied.Selection == selection {
		known = append(known, s.applied.Commit)
	}
	if r := s.rejected; r != nil && r.selection == selection {
		isDue := !r.recheckAt.IsZero() && now.After(r.recheckAt)
		if !recheck && !isDue {
			known = append(known, r.commit)
		}
	}
	return known
}

// reject records a rejection. If the same commit was rejected before, its time and count of checks carry over.
func (s *state) reject(r rejection, interval time.Duration, now time.Time) {
	r.since = now
	r.checks = 1
	if previous := s.rejected; previous != nil && previous.commit == r.commit {
		r.since = previous.since
		r.checks = previous.checks + 1
	}

	isDecryption := func(p manifest.Problem) bool { return p.Reason == manifest.ReasonDecryption }
	if slices.ContainsFunc(r.problems, isDecryption) {
		r.recheckAt = now.Add(retry.Backoff(r.checks, interval/2, maxRecheckBackoff))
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
		return retry.JitteredBackoff(s.failures, min(firstBackoff, interval), 2*interval)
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
