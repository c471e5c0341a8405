package claimdata

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// findings are the results of the last check of a claim or a host directory for a pod. Each field may be zero.
type findings struct {
	missing      *presence.MissingDiskError
	missingSince time.Time
	lookalike    lookalike
	// binding is set once a pod may use the volume. After a restart of the agent, the pod may already be running.
	binding binding
}

// note changes the findings about a claim or a host directory.
func (g *Gate) note(name string, change func(*findings)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f := g.findings[name]
	change(&f)
	g.findings[name] = f
	if f == (findings{}) {
		delete(g.findings, name)
	}
}

func (g *Gate) allFindings() map[string]findings {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.findings)
}

func (g *Gate) setMissing(name string, missing *presence.MissingDiskError) {
	g.note(name, func(f *findings) {
		f.missing = missing
		f.missingSince = cmp.Or(f.missingSince, time.Now())
		if missing == nil {
			f.missingSince = time.Time{}
		}
	})
}

func (g *Gate) setLookalike(name string, found lookalike) {
	g.note(name, func(f *findings) { f.lookalike = found })
}

// Problems returns what the checks have found about the claims and host directories for which isUsed returns true.
// It touches no volume, so a filesystem that hangs does not block it.
func (g *Gate) Problems(isUsed func(name string) bool) (problems []health.Problem) {
	found := g.allFindings()
	for _, name := range slices.Sorted(maps.Keys(found)) {
		f := found[name]
		switch {
		case f.missing == nil:
		case isUsed(name) && !g.Disks.HasChanged(f.missing):
			problems = append(problems, about(name, f.missingDisk()))
		default:
			g.setMissing(name, nil) // The next attempt to mount the volume checks it again.
		}
		if f.lookalike != "" && isUsed(name) {
			problem := health.Problem{Code: health.VolumeFailed, Severity: health.Warning, Message: f.lookalike.cause(), Hint: f.lookalike.remedy()}
			problems = append(problems, about(name, problem))
		}
	}
	return slices.Concat(problems, g.partlyWrittenDevices(isUsed), g.exportProblems())
}

func (f findings) missingDisk() health.Problem {
	problem := health.Problem{
		Code:     health.VolumeDiskMissing,
		Severity: health.Error,
		Message:  f.missing.Cause(),
		Hint:     f.missing.Remedy(),
		Since:    f.missingSince,
	}
	if !f.missing.Waits {
		problem.Severity = health.Warning
		problem.Message += ", and its pods were started without their data"
		problem.Hint += "; then delete the pods. With disks.waitForMounts: true they would have waited"
	}
	return problem
}

// about makes p a problem of a claim or a host directory.
func about(name string, p health.Problem) health.Problem {
	if filepath.IsAbs(name) {
		p.Object = health.Object{Kind: "Host"}
		p.Field = name
	} else {
		namespace, claim, _ := strings.Cut(name, "/")
		p.Object = health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: claim}
	}
	return p
}
