package prober

import (
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// errorGrace is how long a probe may be impossible to run, as during a restart of the runtime.
	errorGrace = 20 * time.Second
	// Readiness flaps if a container loses it flapLosses times within flapWindow.
	flapLosses = 3
	flapWindow = 15 * time.Minute
)

// symptoms are what a probe has shown about one run of a container, beyond its result.
type symptoms struct {
	// erringSince is when the probe began to be impossible to run, or zero. err is the cause, once
	// that has lasted for errorGrace.
	erringSince time.Time
	err         error
	// losses has the last times at which the result turned from success to failure, oldest first.
	losses [flapLosses]time.Time
}

// setError records whether a probe could be run.
func (p *Prober) setError(w *worker, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch s := &w.symptoms; {
	case err == nil:
		s.erringSince, s.err = time.Time{}, nil
	case s.erringSince.IsZero():
		s.erringSince = time.Now()
	case time.Since(s.erringSince) >= errorGrace:
		s.err = err
	}
}

func (s *symptoms) addLoss() {
	copy(s.losses[:], s.losses[1:])
	s.losses[flapLosses-1] = time.Now()
}

// Problems returns the probes that cannot be run, and the containers whose readiness flaps.
func (p *Prober) Problems() []health.Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problems []health.Problem
	for _, w := range p.workers {
		problem := health.Problem{Severity: health.Warning, Object: health.Pod(w.pod.Namespace, w.pod.Name)}
		switch s := w.symptoms; {
		case s.err != nil:
			problem.Code = health.ProbeCannotRun
			problem.Since = s.erringSince
			problem.Message = fmt.Sprintf("the %s probe of container %s cannot be run: %s", strings.ToLower(string(w.key.kind)), w.key.container, rootCause(s.err))
			problem.Hint = "correct the probe's port"
			if w.probe.Exec != nil {
				problem.Hint = "name a program that the image has, with each argument as an item of its own; a line for a shell needs [sh, -c, LINE]"
			}
			if w.key.kind != liveness && !p.results[w.resultID][w.key.kind] {
				problem.Severity = health.Error // The container never becomes ready.
			}
		case time.Since(s.losses[0]) < flapWindow:
			problem.Code = health.ReadinessFlapping
			problem.Message = fmt.Sprintf("container %s has become unready %d times within %.0f minutes", w.key.container, flapLosses, flapWindow.Minutes())
			problem.Hint = "check its log and its CPU limit, or raise the readiness probe's timeoutSeconds or failureThreshold"
		default:
			continue
		}
		problems = append(problems, problem)
	}
	return problems
}

// rootCause removes the layers of a runtime's error, which repeat the operation with a random ID.
func rootCause(err error) string {
	if _, cause, found := strings.Cut(err.Error(), "unable to start container process: "); found {
		return cause
	}
	return err.Error()
}
