package top

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// PrintScrapes writes each node's scrape status, and then each kind of problem once, with its
// remedy.
func PrintScrapes(w io.Writer, nodes []v1alpha1.ScrapeStatus, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, nodes); done {
		return err
	}
	if len(nodes) == 0 {
		return printNoStats(w, "nodes")
	}

	headers := []string{"node", "state", "last scrape", "duration", "points", "sample age", "reason"}
	if format == cli.Wide {
		headers = append(headers, "failures", "trust", "url")
	}
	grid := cli.NewGrid(w, headers...)
	for i := range nodes {
		n := &nodes[i]
		took := ""
		if !n.LastScrape.IsZero() {
			took = n.Duration.Round(100 * time.Microsecond).String()
		}
		reason := cmp.Or(n.Failure, n.Warning, &v1alpha1.Failure{}).Reason
		row := []any{n.Name, string(n.State), cli.Age(n.LastScrape, now), took, n.Points, cli.Age(n.LastSuccess, now), string(reason)}
		if format == cli.Wide {
			row = append(row, n.Failures, string(n.Trust), n.URL)
		}
		grid.Row(row...)
	}

	if err := grid.Flush(); err != nil {
		return err
	}
	_, err := io.WriteString(cli.Escape(w), scrapeProblems(nodes))
	return err
}

// scrapeProblems describes each kind of problem once, with its remedy.
func scrapeProblems(nodes []v1alpha1.ScrapeStatus) string {
	type problem struct {
		*v1alpha1.Failure // of the first node
		nodes             []string
	}
	problems := map[string]*problem{}
	note := func(node, about string, f *v1alpha1.Failure) {
		if f == nil {
			return
		}
		title := string(f.Reason) + about
		if problems[title] == nil {
			problems[title] = &problem{Failure: f}
		}
		problems[title].nodes = append(problems[title].nodes, node)
	}
	for i := range nodes {
		n := &nodes[i]
		note(n.Name, "", cmp.Or(n.Failure, n.Warning))
		note(n.Name, " (volumes only)", n.DiskFailure)
		if n.Trust == v1alpha1.Insecure {
			note(n.Name, "", &v1alpha1.Failure{
				Reason: "Insecure", Message: "the kubelet is not verified, so its metrics can be forged",
				Remedy: "verify kubelets with --kubelet-certificate-authority or --kubelet-pin-dir",
			})
		}
	}

	var text strings.Builder
	for _, title := range slices.Sorted(maps.Keys(problems)) {
		p := problems[title]
		fmt.Fprintf(&text, "\n%s: %s", title, brief.List(p.nodes, ", "))
		fmt.Fprintf(&text, "\n  %s\n", cli.WithRemedy(p.Message, p.Remedy))
	}
	return text.String()
}
