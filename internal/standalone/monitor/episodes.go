package monitor

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

const (
	// retention is how long an episode is stored after it has ended.
	retention = 7 * 24 * time.Hour
	// relapseWindow is how soon a problem must return to continue its episode.
	relapseWindow = 10 * time.Minute

	// These bound the file to about 150 KB, and its writes to half of the history's budget.
	maxEpisodes  = 250
	maxMessage   = 300 // bytes
	saveInterval = 3 * time.Minute

	fileVersion = 1
)

// episodes records when each problem began and ended. An episode is one period in which a problem lasts.
// An ongoing episode has no Until.
type episodes struct {
	list    []control.PastProblem // in the order in which they began
	changed bool                  // whether list has changed since the last save
}

// update records the current problems. It also sets a problem's Since to the start of its episode, if Since
// is zero or the episode began earlier, as it may have before a restart.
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
		if !known || isOver(e.list[at], now) {
			at = len(e.list)
			latest[p.Key()] = at
			e.list = append(e.list, control.PastProblem{Problem: summary(*p, cmp.Or(p.Since, now))})
			e.changed = true
		}
		episode := &e.list[at]
		hasReturned := !episode.Until.IsZero()
		hasWorsened := p.IsError() && !episode.IsError()
		if hasReturned || hasWorsened {
			e.changed = true
		}

		// A new message alone does not set e.changed, because the numbers in messages change too often.
		isMilder := episode.IsError() && !p.IsError()
		if !current[at] && !isMilder {
			episode.Problem = summary(*p, episode.Since)
		}
		episode.Until = time.Time{}
		current[at] = true
		hasLastedLonger := !hasReturned && episode.Since.Before(p.Since)
		if p.Since.IsZero() || hasLastedLonger {
			p.Since = episode.Since
		}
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

// isOver reports whether an episode ended so long ago that a return of its problem is a new episode.
func isOver(episode control.PastProblem, now time.Time) bool {
	return !episode.Until.IsZero() && now.Sub(episode.Until) > relapseWindow
}

// summary returns what is retained of a problem.
func summary(p health.Problem, since time.Time) health.Problem {
	if len(p.Message) > maxMessage {
		p.Message = strings.ToValidUTF8(p.Message[:maxMessage], "") + "…"
	}
	return health.Problem{
		Code: p.Code, Severity: p.Severity, File: p.File, Line: p.Line, Object: p.Object, Field: p.Field, Message: p.Message, Hint: p.Hint,
		Since: since,
	}
}

// expire deletes the episodes that ended a week ago, and then the ended episodes beyond maxEpisodes.
func (e *episodes) expire(now time.Time) {
	e.list = slices.DeleteFunc(e.list, func(p control.PastProblem) bool { return !p.Until.IsZero() && now.Sub(p.Until) > retention })
	e.list = trim(e.list, func(p control.PastProblem) bool { return !p.Until.IsZero() })
}

// trim deletes the episodes beyond maxEpisodes, as far as they are removable. It chooses the oldest of the most
// frequent codes, so that one mistake in a thousand files does not displace the other problems.
func trim(list []control.PastProblem, removable func(control.PastProblem) bool) []control.PastProblem {
	counts := map[health.Code]int{}
	for _, p := range list {
		counts[p.Code]++
	}
	codes := slices.Sorted(maps.Keys(counts))
	excess := map[health.Code]int{}
	for range len(list) - maxEpisodes {
		code := slices.MaxFunc(codes, func(a, b health.Code) int { return counts[a] - counts[b] })
		counts[code]--
		excess[code]++
	}
	return slices.DeleteFunc(list, func(p control.PastProblem) bool {
		if excess[p.Code] == 0 || !removable(p) {
			return false
		}
		excess[p.Code]--
		return true
	})
}

func (e *episodes) ongoing() []health.Problem {
	var problems []health.Problem
	for _, p := range e.list {
		if p.Until.IsZero() {
			problems = append(problems, p.Problem)
		}
	}
	return problems
}

func (e *episodes) ended() []control.PastProblem {
	ended := slices.DeleteFunc(slices.Clone(e.list), func(p control.PastProblem) bool { return p.Until.IsZero() })
	slices.SortStableFunc(ended, func(a, b control.PastProblem) int { return b.Until.Compare(a.Until) })
	return ended
}

// file is the content of Config.File.
type file struct {
	Version  int                   `json:"version"`
	Problems []control.PastProblem `json:"problems"`
}

func load(path string) (episodes, error) {
	f, err := statefile.Load[file](path, fileVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return episodes{}, nil
	}
	return episodes{list: f.Problems}, err
}

func store(path string, list []control.PastProblem) error {
	list = trim(list, func(control.PastProblem) bool { return true })
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return statefile.Save(path, file{Version: fileVersion, Problems: list})
}
