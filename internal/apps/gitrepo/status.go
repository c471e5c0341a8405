package gitrepo

import (
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

// A Status describes a repository at one moment.
type Status struct {
	// Address, Ref and Paths are those of the settings, or else of the stored revision.
	Address, Ref string
	Paths        []string
	// Detached is set if the settings no longer name a repository.
	Detached bool

	// Revision is what the manifest directory's reader has been given.
	Revision manifestdir.Revision
	Applied  *Commit // nil if there is none
	Ignored  []string

	// Rejected is nil unless the ref points to a commit that was not accepted. Reason is why, in one
	// line, and Causes lists the problems of its files.
	Rejected *Commit
	Reason   string
	Causes   []manifest.Problem

	// LastContact is the time of the last successful fetch of this process, or zero. Failure is the
	// error of the last poll, or "".
	LastContact  time.Time
	Failure      string
	FailingSince time.Time

	// Problems are those to report for the node.
	Problems []health.Problem
}

// A Commit is an applied or rejected commit. Name is its hash, and Since is when it was applied or rejected.
type Commit struct {
	Name, Subject string
	Since         time.Time
}

// Status returns the current status, and false once the stored revision has been forgotten. It is safe for
// concurrent use.
func (r *Repository) Status() (Status, bool) {
	return r.shared.Load().status(r.cfg.Settings, r.cfg.Node, time.Now())
}

// Saved returns the status of a stopped node, and false if the node has no repository.
func Saved(stateFile string, parser *manifest.Parser, settings gitconfig.Settings, node string) (Status, bool) {
	applied, err := load(stateFile, parser)
	return state{applied: applied, damage: err}.status(settings, node, time.Now())
}

func (s state) status(settings gitconfig.Settings, node string, now time.Time) (Status, bool) {
	status := Status{
		Detached:     !settings.IsSet(),
		Revision:     s.revision(settings.IsSet()),
		LastContact:  s.lastContact,
		FailingSince: s.failingSince,
	}
	if status.Detached && !s.hasStoredRevision() {
		return Status{}, false
	}

	if a := s.applied; a != nil {
		status.Address = a.Address
		status.Ref = a.Ref
		status.Paths = a.Paths
		status.Applied = &Commit{Name: a.Commit, Subject: a.Subject, Since: a.Accepted}
		status.Ignored = a.Ignored
	}
	if settings.IsSet() {
		status.Address = settings.Address()
		status.Ref = settings.RefOrDefault()
		status.Paths = settings.PathsOf(node)
	}
	if r := s.rejected; r != nil {
		status.Rejected = &Commit{Name: r.commit, Subject: r.subject, Since: r.since}
		status.Reason = r.reason()
		status.Causes = r.problems
	}
	if s.failure != nil {
		status.Failure = s.failure.Error()
	}
	status.Problems = s.problems(settings, now)
	return status, true
}

// Object is what the problems of a repository refer to.
var Object = health.Object{Kind: "Repository"}

func (s state) problems(settings gitconfig.Settings, now time.Time) []health.Problem {
	if !settings.IsSet() {
		return []health.Problem{{
			Code: health.RepositoryDetached, Severity: health.Warning, Object: Object,
			Message: "the settings no longer name a manifest repository; its objects are retained, and no longer updated",
			Hint:    `restore manifestRepository; or copy the files that you need to the manifest directory, and run "holdfast sources forget", which removes the other objects`,
		}}
	}

	var problems []health.Problem
	if s.rejected != nil {
		verdict := "is not applied"
		if s.applied != nil && s.applied.Commit == s.rejected.commit {
			verdict = "is rejected with the present settings"
		}
		problems = append(problems, health.Problem{
			Code: health.RevisionRejected, Severity: health.Error, Object: Object, Since: s.rejected.since,
			Message: fmt.Sprintf("commit %s %s: %s", short(s.rejected.commit), verdict, s.rejected.reason()),
			Hint:    shellword.Remedyf("%s; %s", s.rejected.remedy(), s.whatRuns()),
		})
	}
	if s.staysUnreachable(settings.IntervalOrDefault(), now) {
		problems = append(problems, health.Problem{
			Code: health.RepositoryUnreachable, Severity: health.Warning, Object: Object, Since: s.failingSince,
			Message: fmt.Sprintf("cannot fetch %s: %v", settings.Address(), s.failure),
			Hint:    shellword.Remedyf(`%s; the node retries by itself, and "holdfast sources fetch" does so at once`, s.whatRuns()),
		})
	}
	return problems
}

func (s state) whatRuns() string {
	switch {
	case s.applied != nil:
		return "commit " + short(s.applied.Commit) + " stays applied"
	case s.damage != nil:
		return fmt.Sprintf("nothing is pruned until a commit is accepted, because %v", s.damage)
	default:
		return "no commit has been applied yet"
	}
}

// reason returns why the commit is rejected, in one line.
func (r rejection) reason() string {
	switch {
	case r.removesAll:
		return "it would remove all objects that the repository provides"
	case len(r.problems) > 1:
		return fmt.Sprintf(`%s ("holdfast sources" lists all %d problems)`, r.problems[0].Summary(), len(r.problems))
	default:
		return r.problems[0].Summary()
	}
}

func (r rejection) remedy() shellword.Remedy {
	switch {
	case r.removesAll:
		return shellword.Remedyf("if that is intended, commit a file %s to one of the node's paths, or run %q",
			AllowEmptyFile, shellword.Command("holdfast sources fetch").Flag("--confirm", short(r.commit)))
	case r.problems[0].Hint != "":
		return r.problems[0].Hint
	default:
		return "push a commit that corrects it"
	}
}

// short abbreviates the name of a commit.
func short(commit string) string { return commit[:min(len(commit), 12)] }
