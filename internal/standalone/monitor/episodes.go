package monitor

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

const (
	retention = 7 * 24 * time.Hour
	// relapse is how soon a problem must return to continue its episode.
	relapse = 10 * time.Minute

	// These bound the file to about 150 KB, and its writes to half of the history's budget.
	maxEpisodes  = 250
	maxMessage   = 300 // bytes
	saveInterval = 3 * time.Minute

	fileVersion = 1
)

// episodes records from when to when each problem lasted. One that goes on has no Until.
type episodes struct {
	list    []control.PastProblem // in the order in which they began
	changed bool                  // since the last save
}

// update records the current problems, and sets the Since of those that have none.
func (e *episodes) update(problems []health.Problem, now time.Time) {
	latest := make(map[health.Key]int, len(e.list))
	for i, episode := range e.list {
		latest[episode.Key()] = i
	}
	current := make(map[int]bool, len(problems))
	for i := range problems {
		p := &problems[i]
		at, known := latest[p.Key()]
		if !known || !e.list[at].Until.IsZero() && now.Sub(e.list[at].Until) > relapse {
			at = len(e.list)
			latest[p.Key()] = at
			e.list = append(e.list, control.PastProblem{Problem: summary(*p, cmp.Or(p.Since, now))})
			e.changed = true
		}
		episode := &e.list[at]
		if !episode.Until.IsZero() || p.IsError() && !episode.IsError() {
			e.changed = true
		}
		// A message's numbers change too often to cause a write.
		if !current[at] && (p.IsError() || !episode.IsError()) {
			episode.Problem = summary(*p, episode.Since)
		}
		episode.Until = time.Time{}
		current[at] = true
		p.Since = cmp.Or(p.Since, episode.Since)
	}
	for i := range e.list {
		if !current[i] && e.list[i].Until.IsZero() {
			// a remedy is of no use now
			e.list[i].Until = now
			e.list[i].Hint = ""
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
		Code: p.Code, Severity: p.Severity, File: p.File, Line: p.Line, Object: p.Object, Field: p.Field, Message: p.Message, Hint: p.Hint,
		Since: since,
	}
}

// expire deletes the episodes that ended a week ago, and the oldest ended ones beyond maxEpisodes.
func (e *episodes) expire(now time.Time) {
	excess := len(e.list) - maxEpisodes
	e.list = slices.DeleteFunc(e.list, func(p control.PastProblem) bool {
		expired := !p.Until.IsZero() && (excess > 0 || now.Sub(p.Until) > retention)
		if expired {
			excess--
		}
		return expired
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
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return episodes{}, nil
	}
	if err != nil {
		return episodes{}, err
	}
	var f file
	if err := json.Unmarshal(data, &f); err != nil {
		return episodes{}, fmt.Errorf("parse %s: %w", path, err)
	}
	if f.Version != fileVersion {
		return episodes{}, fmt.Errorf("%s has the unknown version %d", path, f.Version)
	}
	return episodes{list: f.Problems}, nil
}

func store(path string, list []control.PastProblem) error {
	data, err := json.Marshal(file{fileVersion, list[max(len(list)-maxEpisodes, 0):]})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600)
}
