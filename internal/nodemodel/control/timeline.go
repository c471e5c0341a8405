package control

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An Exit describes the last of a series of failed exits of a container.
type Exit struct {
	Container string `json:"container"`
	Image     string `json:"image"`
	ImageID   string `json:"imageID"`
	Code      int32  `json:"code"`
	Signal    string `json:"signal,omitempty"`
	EndedBy   string `json:"endedBy"` // a journal.Ender
	Count     int    `json:"count"`
	// Runs are the exits of the series that the journal still has, the oldest first.
	Runs []Run `json:"runs,omitempty"`
}

// A Run is one run of a container that has failed.
type Run struct {
	Pod   string    `json:"pod"`
	Ended time.Time `json:"ended"`
}

// timelineSpan is how far back a timeline shows revisions. Past problems are retained for as long.
const timelineSpan = 7 * 24 * time.Hour

// Timeline merges past problems and the revisions of applications for display, the latest beginning first.
// A revision has neither a code nor a severity.
func Timeline(past []PastProblem, applications []Application, now time.Time) []PastProblem {
	timeline := slices.Clone(past)
	for _, app := range applications {
		for _, r := range slices.Backward(app.History) {
			if now.Sub(r.Time) <= timelineSpan {
				problem := health.Problem{Object: ApplicationObject(app.Name), Message: r.summary(), Since: r.Time}
				timeline = append(timeline, PastProblem{Problem: problem, Until: r.Time})
			}
		}
	}
	slices.SortStableFunc(timeline, func(a, b PastProblem) int { return b.Since.Compare(a.Since) })
	return timeline
}

// Lasted describes how long a problem lasted, or returns "" for a single event.
func (p PastProblem) Lasted() string {
	if !p.Until.After(p.Since) {
		return ""
	}
	span := duration.HumanDuration(p.Until.Sub(p.Since))
	if p.Relapses > 0 {
		return fmt.Sprintf("%d times in %s", p.Relapses+1, span)
	}
	return span
}

// ExitDetails returns what the message does not say about the exit of a container. It returns "" for another problem.
func (p PastProblem) ExitDetails() string {
	switch {
	case p.Exit == nil:
		return ""
	case journal.Ender(p.Exit.EndedBy).NamesExitCode():
		return "image " + p.Exit.Image
	default:
		return fmt.Sprintf("exit code %d, image %s", p.Exit.Code, p.Exit.Image)
	}
}

// CollapsePast is [health.Collapse] for past problems.
func CollapsePast(past []PastProblem) []PastProblem {
	return health.CollapseFunc(past, func(p *PastProblem) *health.Problem { return &p.Problem })
}

func (r Revision) summary() string {
	parts := []string{fmt.Sprintf("revision %d (%s)", r.Number, r.Outcome)}
	if r.Commit != "" {
		parts = append(parts, fmt.Sprintf("commit %.12s", r.Commit))
	}
	for _, image := range r.Images {
		if name, digest, pinned := strings.Cut(image, "@sha256:"); pinned {
			image = fmt.Sprintf("%s@%.12s", name, digest)
		}
		parts = append(parts, image)
	}
	return strings.Join(parts, ", ")
}
