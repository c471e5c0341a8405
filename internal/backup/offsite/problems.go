package offsite

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// catchUpTime is how long a run may take, or a node that has just started may wait, before a backup is overdue.
const catchUpTime = 15 * time.Minute

// Problems reports the backups that have failed, are overdue or are incomplete. claims are all claims of the node.
func (s *Scheduler) Problems(claims []*v1.PersistentVolumeClaim, requests Requests) []health.Problem {
	status, last := s.state()
	status.Parts = withoutSettledGaps(status.Parts, requests)
	return problems(s.cfg.Schedule, status, last, claims, time.Now())
}

// problems derives the problems from the recorded status, and from last, which is what the agent itself
// knows.
func problems(schedule cron.Schedule, status Status, last attempts, claims []*v1.PersistentVolumeClaim, now time.Time) []health.Problem {
	host := health.Object{Kind: "Host"}
	all := runProblems(schedule, status, last, now)
	for _, p := range status.Parts {
		problem, ok := partProblem(schedule, p, status.Succeeded)
		if !ok {
			continue
		}
		problem.Object = host
		problem.Field = p.Name
		if p.UID != "" { // The part is a claim.
			i := slices.IndexFunc(claims, func(c *v1.PersistentVolumeClaim) bool { return string(c.UID) == p.UID })
			if i < 0 || (p.Source.Listed == "" && !needsBackup(claims[i])) {
				continue
			}
			if problem.Code == health.BackupLarge && claims[i].Annotations[wellknown.Backup] != "" {
				continue
			}
			problem.Object = health.Object{Kind: "PersistentVolumeClaim", Namespace: claims[i].Namespace, Name: claims[i].Name}
			problem.Field = ""
		}
		all = append(all, problem)
	}

	if status.LacksFUSE && slices.ContainsFunc(status.Parts, func(p Part) bool { return p.Mode == wellknown.BackupConsistent }) {
		all = append(all, health.Problem{
			Code:     health.HostUnfit,
			Severity: health.Warning,
			Object:   host,
			Field:    "/dev/fuse",
			Message:  "without FUSE, each backup freezes pods until their changes are uploaded",
			Hint:     `run "modprobe fuse", or give the node's container that device; or accept it, with the annotation ` + wellknown.Backup + "=frozen on each claim",
		})
	}
	if f := status.Check.Failure; f != (Failure{}) {
		all = append(all, health.Problem{
			Code:     health.BackupCheckFailed,
			Severity: health.Error,
			Object:   host,
			Message:  "the check of the backup repository has failed: " + f.Message,
			Hint:     f.Hint,
		})
	}

	lastCheck := cmp.Or(status.Check.Attempted, status.Since)
	uncheckedFor := status.Succeeded.Sub(lastCheck)
	hasRunEnded := !last.ended.IsZero()
	if uncheckedFor > 2*Week && hasRunEnded {
		all = append(all, health.Problem{
			Code:     health.BackupCheckFailed,
			Severity: health.Warning,
			Object:   host,
			Message:  "no check of the backup repository has finished for two weeks",
			Hint:     `run "holdfast backup --now --check" to see why`,
		})
	}
	if f := status.Retention.Failure; f != (Failure{}) {
		all = append(all, health.Problem{
			Code:     health.BackupRetentionFailed,
			Severity: health.Warning,
			Object:   host,
			Message:  "expired backups cannot be removed: " + f.Message,
			Hint:     f.Hint,
		})
	}
	return all
}

// partProblem reports a part that the last run, which began at lastRun, has not stored, or has stored at a high cost.
func partProblem(schedule cron.Schedule, p Part, lastRun time.Time) (health.Problem, bool) {
	switch {
	case p.isGap():
		return gapProblem(p), true
	case p.Omission() != Failure{}:
		return health.Problem{
			Code:     health.BackupIncomplete,
			Severity: health.Error,
			Message:  fmt.Sprintf("the last backup lacks it (%s): %s", lastGood(p.Time), p.Omission().Message),
			Hint:     p.Omission().Hint,
		}, true
	case !p.Waiting.IsZero() && lastRun.After(schedule.Next(p.Waiting.Local()).Add(catchUpTime)):
		severity := health.Error
		if p.Time.IsZero() {
			severity = health.Warning // the first run uploads everything
		}
		return health.Problem{
			Code:     health.BackupOverdue,
			Severity: severity,
			Message:  fmt.Sprintf("its backup is overdue (%s): its upload has not finished", lastGood(p.Time)),
			Hint:     slowHint,
		}, true
	case p.FullRead > fullReadThreshold:
		return fullReadProblem(p), true
	case p.Large > 0:
		return largeProblem(p), true
	default:
		return health.Problem{}, false
	}
}

const slowHint = "wait if there is much to upload; otherwise check backups.uploadLimit, the network, and that the repository's disk responds"

// runProblems reports a run that has failed. The problem becomes an error once two runs in a row are
// missing.
func runProblems(schedule cron.Schedule, status Status, last attempts, now time.Time) []health.Problem {
	hasFailed := status.Failure != Failure{}
	isRunning := !last.started.IsZero() && last.ended.IsZero()
	reference := status.Succeeded
	if reference.IsZero() {
		reference = cmp.Or(status.Since, last.agentStart)
	}

	firstDue := schedule.Next(reference.Local())
	deadline := schedule.Next(firstDue)
	isOverdue := now.After(deadline)
	if !hasFailed {
		hasHadTime := now.Sub(last.agentStart) > catchUpTime
		isOverdue = hasHadTime && now.After(deadline.Add(catchUpTime))
	}

	p := health.Problem{
		Code:     health.BackupOverdue,
		Severity: health.Error,
		Object:   health.Object{Kind: "Host"},
		Hint:     status.Failure.Hint,
	}
	overdue := fmt.Sprintf("the backup is overdue (%s)", lastGood(status.Succeeded))
	hasEndedLongAgo := !last.started.IsZero() && now.Sub(last.ended).Abs() > catchUpTime
	switch {
	case hasFailed && isOverdue:
		p.Message = overdue + ": " + status.Failure.Message
	case hasFailed:
		p.Code = health.BackupFailed
		p.Severity = health.Warning
		p.Message = fmt.Sprintf("the backup has failed (%s): %s", lastGood(status.Succeeded), status.Failure.Message)
	case isOverdue && isRunning:
		p.Message = overdue + ": the run that began at " + formatTime(last.started) + " has not finished"
		p.Hint = slowHint
		if status.Succeeded.IsZero() {
			p.Severity = health.Warning // the first run uploads everything
		}
	case isOverdue && hasEndedLongAgo:
		p.Message = overdue
		p.Hint = `run "holdfast backup --now"`
	default:
		return nil
	}
	return []health.Problem{p}
}

// lastGood describes the last successful backup, for a message.
func lastGood(at time.Time) string {
	if at.IsZero() {
		return "none has succeeded yet"
	}
	return "the last good one is of " + formatTime(at)
}

func formatTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04 MST") }

// Report returns the last good backup of the node and of each of its claims.
func (s *Scheduler) Report(claims []*v1.PersistentVolumeClaim) *control.Backups {
	status, last := s.state()
	report := &control.Backups{
		Repository: status.Repository,
		Last:       status.Succeeded,
		Checked:    status.Check.Succeeded,
		Running:    last.running > 0,
		Volumes:    []control.VolumeBackup{},
	}
	for _, claim := range claims {
		if claim.Status.Phase != v1.ClaimBound || lifecycle.Ephemeral(claim) {
			continue
		}
		var part Part
		if i := slices.IndexFunc(status.Parts, func(p Part) bool { return p.UID == string(claim.UID) }); i >= 0 {
			part = status.Parts[i]
		}
		if part.Source.Listed == "" { // The annotation may be newer than the last backup.
			part.Mode, part.Source = wellknown.BackupConsistent, coverage.Source{}
			if mode := claim.Annotations[wellknown.Backup]; mode != "" {
				part.Mode, part.Source.Request = mode, wellknown.Backup
			}
		}
		part.Name = nameOf(claim)
		report.Volumes = append(report.Volumes, part.report())
	}
	slices.SortFunc(report.Volumes, func(a, b control.VolumeBackup) int { return cmp.Compare(a.Name, b.Name) })
	for _, p := range status.Parts {
		if strings.HasPrefix(p.Name, "/") { // The part is a path of the host.
			report.Volumes = append(report.Volumes, p.report())
		}
	}
	return report
}

func (p Part) report() control.VolumeBackup {
	if p.TreeMode != "" {
		return control.VolumeBackup{Name: p.Name, Mode: p.TreeMode, Source: "hard links to a directory in that mode", Last: p.Time}
	}
	return control.VolumeBackup{Name: p.Name, Mode: cmp.Or(p.Mode, wellknown.BackupLive), Source: p.Source.String(), Last: p.Time}
}
