package notifier

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/distribution/reference"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// maxLines and maxLineLength make a message fit the limits of chat services.
	maxLines      = 15
	maxLineLength = 200
	// maxQueued is the number of events that wait for one destination.
	maxQueued = 500
)

// A Message is one notification.
type Message struct {
	Title, Text string
}

// subject names a problem without any of its text: "Deployment default/web: CrashLoop".
func subject(p health.Problem) string {
	named := health.Problem{File: p.File, Object: p.Object, Message: cmp.Or(string(p.Code), "problem")}
	if p.Object.Kind == "Host" && filepath.IsAbs(p.Field) {
		named.Field = p.Field // Only the path tells one host directory from another.
	}
	return named.String()
}

// describe returns a problem's subject, followed by its image, or by a message that consists of measurements. Any
// other message may quote a manifest, a URL or a container's output, and so may contain a secret.
func describe(p health.Problem) string {
	// An invalid name may be a URL with a password.
	if _, err := reference.ParseNormalizedNamed(p.Image); err == nil {
		return subject(p) + ": cannot pull image " + p.Image
	}
	if !slices.Contains(codesWithSafeMessage(), p.Code) {
		return subject(p)
	}
	return subject(p) + ": " + p.Message
}

// codesWithSafeMessage returns the codes of the problems whose message consists only of measurements.
func codesWithSafeMessage() []health.Code {
	return []health.Code{health.VolumeFull, health.VolumeFilling, health.VolumeOverSize, health.NodeDiskFilling, health.MemoryNearLimit}
}

// A queue contains the events that one destination has not received yet.
type queue struct {
	Events  []event `json:"events"`
	Dropped int     `json:"dropped,omitempty"`
}

func (q *queue) add(events []event) {
	all := slices.Concat(q.Events, events)
	q.Events = newest(all, maxQueued)
	q.Dropped += len(all) - len(q.Events)
}

// newest returns at most limit events, in their order. It omits the oldest events of the namespace that has the most,
// so that one namespace cannot hide the problems of another, or those of the node.
func newest(events []event, limit int) []event {
	counts := map[string]int{}
	for _, e := range events {
		counts[e.Namespace]++
	}
	namespaces := slices.Sorted(maps.Keys(counts))
	excess := map[string]int{}
	for range len(events) - limit {
		namespace := slices.MaxFunc(namespaces, func(a, b string) int { return counts[a] - counts[b] })
		counts[namespace]--
		excess[namespace]++
	}
	return slices.DeleteFunc(slices.Clone(events), func(e event) bool {
		excess[e.Namespace]--
		return excess[e.Namespace] >= 0
	})
}

// message combines the queue's events. If there are too many, it shows only the newest.
func (q *queue) message(node string) Message {
	shown := newest(q.Events, maxLines)
	var text strings.Builder
	if omitted := len(q.Events) - len(shown) + q.Dropped; omitted > 0 {
		fmt.Fprintf(&text, "(%d earlier changes)\n", omitted)
	}
	for _, e := range shown {
		label := strings.ToUpper(cmp.Or(string(e.Severity), "resolved"))
		fmt.Fprintf(&text, "%s %s (%s)\n", label, sanitize(e.Text), e.Time.Local().Format("Jan 2 15:04"))
	}
	counts := map[health.Severity]int{}
	for _, e := range q.Events {
		counts[e.Severity]++
	}
	hasNewProblem := counts[""] < len(q.Events) // The end of a problem has no severity.
	if hasNewProblem {
		fmt.Fprintf(&text, "Run \"holdfast status\" on %s for causes and remedies.\n", node)
	}

	return Message{Title: "Holdfast " + node + ": " + summarize(counts), Text: strings.TrimSpace(text.String())}
}

// summarize formats the numbers of events by severity: "1 error, 2 resolved".
func summarize(counts map[health.Severity]int) string {
	var parts []string
	add := func(n int, singular, plural string) {
		switch {
		case n == 1:
			parts = append(parts, "1 "+singular)
		case n > 1:
			parts = append(parts, fmt.Sprintf("%d %s", n, plural))
		}
	}
	add(counts[health.Error], "error", "errors")
	add(counts[health.Warning], "warning", "warnings")
	add(counts[""], "resolved", "resolved")
	return strings.Join(parts, ", ")
}

// sanitize shortens a line, and replaces the characters with which a file's name could add lines, markup
// or mentions in a chat.
func sanitize(line string) string {
	runes := []rune(line)
	if len(runes) > maxLineLength {
		runes = append(runes[:maxLineLength], '…')
	}
	for i, r := range runes {
		if !unicode.IsPrint(r) || strings.ContainsRune("<>@`[]", r) {
			runes[i] = '?'
		}
	}
	return string(runes)
}
