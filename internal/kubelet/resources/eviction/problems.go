package eviction

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// A crossing describes a signal that is below one of its thresholds.
type crossing struct {
	signal    Signal
	canonical Signal // see layout.canonical
	required  int64
	text      string
	hint      shellword.Remedy
}

// Problems returns a problem, without an object, for each resource that is below a threshold. It is a
// warning while the pressure blocks no pod. A recent OOM kill on the host is a warning too.
func (m *Manager) Problems() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()

	var problems []health.Problem
	for _, c := range m.mu.crossings {
		p := health.Problem{Code: health.ResourcePressure, Severity: health.Warning, Field: string(c.signal), Message: c.text, Hint: c.hint}
		if slices.Contains(m.mu.blocking, c.signal.condition()) {
			p.Severity = health.Error
		}
		if why := m.mu.unrelieved[c.canonical]; why != "" {
			p.Message += ": " + why
		}
		problems = append(problems, p)
	}
	if time.Since(m.mu.oomProblem.Since) <= oomProblemDuration {
		problems = append(problems, m.mu.oomProblem)
	}
	return problems
}

// crossings describes the crossed thresholds, most urgent first. Of the thresholds for one amount, such as those of
// nodefs and imagefs on one disk, it describes the highest, which is crossed first and cleared last.
func (m *Manager) crossings(seen observations, l layout) []crossing {
	var all []crossing
	for i, t := range m.cfg.Policy.thresholds {
		if _, crossed := m.history.crossedSince[i]; !crossed {
			continue
		}
		canonical := l.canonical(t.signal)
		c := crossing{t.signal, canonical, t.value.of(seen[t.signal].capacity), describeCrossed(t, seen), m.remedy(canonical)}
		switch same := slices.IndexFunc(all, func(other crossing) bool { return other.canonical == canonical }); {
		case same < 0:
			all = append(all, c)
		case c.required > all[same].required:
			all[same] = c
		}
	}
	return all
}

func (m *Manager) remedy(s Signal) shellword.Remedy {
	const orConfigure = ", or change the eviction thresholds in the kubelet's configuration"
	if !s.isDisk() {
		return "stop or limit pods or other processes" + orConfigure
	}
	remedy := shellword.Remedyf("delete unneeded data on the disk that contains %s (never in that directory itself)", m.dirOf(s)) + orConfigure
	if m.cfg.SingleNode {
		remedy += `; "holdfast top pods -A --sort-by storage" and "holdfast top volumes -A" show what pods use, and "holdfast disks" shows all claims`
	}
	return remedy
}

// dirOf returns a directory on the disk of a signal.
func (m *Manager) dirOf(s Signal) string {
	switch s {
	case ImageFSAvailable, ImageFSInodesFree:
		return m.mounts.images
	case ContainerFSAvailable, ContainerFSInodesFree:
		return m.mounts.layers
	default:
		return m.cfg.Dir
	}
}

// describeCrossed omits the signal's name, which a problem has as its field.
func describeCrossed(t threshold, seen observations) string {
	o := seen[t.signal]
	required := t.value.of(o.capacity)
	return fmt.Sprintf("%s left, less than %s", t.signal.format(o.available), t.signal.format(required))
}

// format formats an amount of a signal's resource for messages.
func (s Signal) format(n int64) string {
	if name := s.resource(); name == v1.ResourceMemory || name == v1.ResourceEphemeralStorage {
		return units.Size(n)
	}
	return strconv.FormatInt(n, 10)
}
