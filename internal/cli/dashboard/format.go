package dashboard

import (
	"fmt"
	"html/template"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/remedytext"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// A level is how good a state is. It selects a shape and a colour in the style sheet.
type level string

const (
	good    level = "good"
	neutral level = "neutral"
	warning level = "warning"
	bad     level = "bad"
)

// A state is a status word, such as "Running", with its level.
type state struct {
	Level level
	Text  string
}

// A bar shows how full something is, as a percentage.
type bar struct {
	Percent int
	Level   level
}

// newBar returns nil if the whole is unknown.
func newBar(part, whole int64) *bar {
	if whole <= 0 {
		return nil
	}
	return barOf(float64(part) / float64(whole))
}

func barOf(fraction float64) *bar {
	b := &bar{Percent: units.Percent(fraction), Level: neutral}
	if b.Percent >= rules.NearlyFull {
		b.Level = bad
	}
	return b
}

// sortKey returns the percentage, or -1 for a nil bar, which thus sorts last.
func (b *bar) sortKey() int {
	if b == nil {
		return -1
	}
	return b.Percent
}

// templateFuncs returns the functions of the templates. node is [Config.Node].
func templateFuncs(node *instance.Instance) template.FuncMap {
	return template.FuncMap{
		"age":         func(t time.Time) string { return cli.Age(t, time.Now()) },
		"bytes":       formatBytes,
		"clock":       formatClock,
		"logText":     logText,
		"hasLogFiles": func() bool { return node != nil },
		"zone":        func() string { return time.Now().Format("MST") },
		"claimURL":    claimURL,
		"podURL":      podURL,
		"workloadURL": workloadURL,
		"problemURL":  problemURL,
		"level":       problemLevel,
		"isAboutHost": isAboutHost,
		"subject":     problemSubject,
		"splitRemedy": func(r shellword.Remedy) []remedytext.Part { return directAt(node, remedytext.Split(string(r))) },
		"remedyLines": func(r shellword.Remedy) []remedytext.Part { return directAt(node, remedytext.Lines(string(r))) },
		"plural":      plural,
		"visible":     cli.Visible,
	}
}

// directAt makes the commands of a remedy act on a node, whatever its root directory. node may be nil.
func directAt(node *instance.Instance, parts []remedytext.Part) []remedytext.Part {
	for i, part := range parts {
		program, args, _ := strings.Cut(part.Text, " ")
		if node != nil && part.IsCommand && program == "holdfast" && !strings.Contains(args, "--root-dir ") {
			parts[i].Text = node.Holdfast().String() + " " + args
		}
	}
	return parts
}

// logText makes the output of a container safe to show.
func logText(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = cli.LogText(lines[i], "\t")
	}
	return strings.Join(lines, "\n")
}

func formatBytes(n int64) string {
	size := cli.Size(uint64(max(n, 0)))
	if i := strings.IndexAny(size, "KMGTPE"); i >= 0 {
		return size[:i] + " " + size[i:] + "B"
	}
	return size + " B"
}

// formatCPU formats nanocores as Kubernetes writes CPU below one core, and in cores above.
func formatCPU(n int64) string {
	if n < 1e9 {
		return fmt.Sprintf("%.0fm", math.Ceil(float64(n)/1e6))
	}
	cores := strconv.FormatFloat(math.Round(float64(n)/1e7)/100, 'f', -1, 64)
	if cores == "1" {
		return "1 core"
	}
	return cores + " cores"
}

// formatClock formats a time within a week of now, in the zone of the dashboard's host, which holds for the whole page.
func formatClock(t time.Time) string { return t.Local().Format("Mon Jan 2 15:04 MST") }

// formatSpan formats an estimate, in one unit.
func formatSpan(d time.Duration) string { return duration.ShortHumanDuration(d) }

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func podURL(namespace, name string) string {
	return "pods/" + url.PathEscape(namespace) + "/" + url.PathEscape(name)
}

func claimURL(namespace, name string) string {
	return "storage/" + url.PathEscape(namespace) + "/" + url.PathEscape(name)
}

func workloadURL(kind, namespace, name string) string {
	return "workloads/" + url.PathEscape(namespace) + "/" + strings.ToLower(kind) + "/" + url.PathEscape(name)
}
