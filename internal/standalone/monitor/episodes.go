package monitor

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
)

const (
	// retention is how long an episode is stored after it has ended.
	retention = 7 * 24 * time.Hour
	// relapseWindow is how soon a problem must return to continue its episode.
	relapseWindow = 10 * time.Minute
	// A problem is confirmed once it has been seen over a span of confirmAfter, in which it was never absent for
	// maxGap. confirmAfter is shorter than period, so that two evaluations suffice.
	confirmAfter = 45 * time.Second
	maxGap       = 4 * time.Minute

	// These bound the file to about 150 KB, and its writes to half of the history's budget.
	maxEpisodes  = 250
	maxMessage   = 300 // bytes
	saveInterval = 3 * time.Minute

	fileVersion = 1
)

// An episode is one period in which a problem lasts or keeps returning. An ongoing episode has no Until.
type episode struct {
	control.PastProblem
	// Returned is when the problem last began again, or zero.
	Returned time.Time `json:"returned,omitzero"`

	firstSeen time.Time // the start of the span that confirms the problem; zero for an episode of the last process
	reported  time.Time // the Since that the problem's component gave at the last observation
}

// began returns when the latest occurrence of the problem began.
func (e *episode) began() time.Time { return cmp.Or(e.Returned, e.Since) }

// see records an observation, and reports whether the episode must be saved. A new message alone is no reason
// for that, because the numbers in messages change too often.
func (e *episode) see(p health.Problem, now time.Time) (changed bool) {
	changed = p.IsError() && !e.IsError()
	absent := !e.Until.IsZero()
	if absent && now.Sub(e.Until) > maxGap {
		e.firstSeen = now
	}
	if absent {
		e.Relapses++
	}

	// The Since of a file's problem advances when another edit fails. Any other Since also advances while
	// one problem lasts, for example at each crash of a loop.
	replaced := p.File != "" && !e.reported.IsZero() && p.Since.After(e.reported)
	if absent || replaced {
		e.Returned = cmp.Or(p.Since, now)
		changed = true
	}
	e.reported = p.Since
	e.Until = time.Time{}

	// The record shows the problem at its worst.
	if p.IsError() || !e.IsError() {
		e.Problem = summary(p, e.Since)
	}
	return changed
}

// confirms reports whether an observation calls for an alert.
func (e *episode) confirms(p health.Problem, now time.Time) bool {
	if p.Code == health.StatusIncomplete {
		// An evaluation that fails now and then, as on a busy host, hides nothing. Failures in a row are an error.
		return p.IsError()
	}
	return now.Sub(cmp.Or(e.firstSeen, e.Since)) >= confirmAfter
}

// isOver reports whether the episode ended so long ago that a return of its problem is a new episode.
func (e *episode) isOver(now time.Time) bool {
	return !e.Until.IsZero() && now.Sub(e.Until) > relapseWindow
}

// episodes is the node's tracker of problems: it decides when each began, is confirmed, and ended.
type episodes struct {
	list    []episode // in the order in which they began
	changed bool      // whether list has changed since the last save
}

// update records the current problems, and sets their Confirmed. It also sets a problem's Since, if that is
// zero or the problem has lasted longer, as it may have before a restart.
func (e *episodes) update(problems []health.Problem, now time.Time) {
	// latest maps each problem to the index of its newest episode.
	latest := make(map[health.Key]int, len(e.list))
	for i, episode := range e.list {
		latest[episode.Key()] = i
	}
	// current has the indexes of the episodes that this update has found to be ongoing.
	current := make(map[int]bool, len(problems))
	for i := range problems {
		p := &problems[i]
		at, known := latest[p.Key()]
		if !known || e.list[at].isOver(now) {
			at = len(e.list)
			latest[p.Key()] = at
			e.list = append(e.list, episode{PastProblem: control.PastProblem{Problem: summary(*p, cmp.Or(p.Since, now))}, firstSeen: now})
			e.changed = true
		}

		// Of the problems that share a key, the first is the worst.
		episode := &e.list[at]
		if !current[at] && episode.see(*p, now) {
			e.changed = true
		}
		if p.Since.IsZero() || !current[at] && episode.began().Before(p.Since) {
			p.Since = episode.began()
		}
		p.Confirmed = episode.confirms(*p, now)
		current[at] = true
	}

	for i := range e.list {
		if !current[i] && e.list[i].Until.IsZero() {
			e.list[i].Until = now
			e.list[i].Hint = "" // A problem that has ended needs no remedy.
			e.changed = true
		}
	}
	e.expire(now)
}

// summary returns what is retained of a problem.
func summary(p health.Problem, since time.Time) health.Problem {
	if len(p.Message) > maxMessage {
		p.Message = strings.ToValidUTF8(p.Message[:maxMessage], "") + "…"
	}
	return health.Problem{
		Code: p.Code, Severity: p.Severity, File: p.File, Line: p.Line, Origin: p.Origin,
		Object: p.Object, Field: p.Field, Message: p.Message, Hint: p.Hint,
		Since: since,
	}
}

// expire deletes the episodes that ended a week ago, and then the ended episodes beyond maxEpisodes.
func (e *episodes) expire(now time.Time) {
	e.list = slices.DeleteFunc(e.list, func(p episode) bool { return !p.Until.IsZero() && now.Sub(p.Until) > retention })
	e.list = trim(e.list, func(p episode) bool { return !p.Until.IsZero() })
}

// trim deletes the episodes beyond maxEpisodes, as far as they are removable. It chooses the oldest of the most
// frequent code in the namespace with the most episodes. So neither one namespace nor one mistake in a thousand files
// displaces the other problems.
func trim(list []episode, removable func(episode) bool) []episode {
	type group struct {
		namespace string
		code      health.Code
	}
	var groups []group
	counts, totals := map[group]int{}, map[string]int{}
	for _, p := range list {
		g := group{p.Object.Namespace, p.Code}
		if counts[g] == 0 {
			groups = append(groups, g)
		}
		counts[g]++
		totals[g.namespace]++
	}

	excess := map[group]int{}
	for range len(list) - maxEpisodes {
		g := slices.MaxFunc(groups, func(a, b group) int { return cmp.Or(totals[a.namespace]-totals[b.namespace], counts[a]-counts[b]) })
		counts[g]--
		totals[g.namespace]--
		excess[g]++
	}
	return slices.DeleteFunc(list, func(p episode) bool {
		g := group{p.Object.Namespace, p.Code}
		if excess[g] == 0 || !removable(p) {
			return false
		}
		excess[g]--
		return true
	})
}

func (e *episodes) ongoing() []health.Problem {
	var problems []health.Problem
	for _, p := range e.list {
		if p.Until.IsZero() {
			p.Since = p.began()
			problems = append(problems, p.Problem)
		}
	}
	return problems
}

func (e *episodes) ended() []control.PastProblem {
	var ended []control.PastProblem
	for _, p := range e.list {
		if !p.Until.IsZero() {
			ended = append(ended, p.PastProblem)
		}
	}
	slices.SortStableFunc(ended, func(a, b control.PastProblem) int { return b.Until.Compare(a.Until) })
	return ended
}

// file is the content of Config.File.
type file struct {
	Version  int       `json:"version"`
	Problems []episode `json:"problems"`
	// Masked is always written as true. A file without it needs [migrate.ProblemMessage].
	Masked bool `json:"masked,omitempty"`
}

func load(path string) (episodes, error) {
	f, err := statefile.Load[file](path, fileVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return episodes{}, nil
	}
	if !f.Masked {
		for i := range f.Problems {
			f.Problems[i].Message = migrate.ProblemMessage(f.Problems[i].Problem)
		}
	}
	return episodes{list: f.Problems, changed: !f.Masked && len(f.Problems) > 0}, err
}

func store(path string, list []episode) error {
	list = trim(list, func(episode) bool { return true })
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return statefile.Save(path, file{Version: fileVersion, Problems: list, Masked: true})
}
