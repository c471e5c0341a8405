// Package dashboard measures "holdfast dashboard" in Chromium, against a simulated API.
package dashboard

import (
	"flag"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
)

var (
	program = flag.String("program", "../../bin/holdfast", "the holdfast binary")
	window  = flag.Duration("window", time.Minute, "how long CPU is measured with a page open")
)

// firstPaint is the time from the start of navigation to the first contentful paint, in milliseconds.
const firstPaint = `new Promise(resolve => new PerformanceObserver(list => {
	for (const entry of list.getEntriesByName("first-contentful-paint")) resolve(entry.startTime);
}).observe({type: "paint", buffered: true}))`

func BenchmarkDashboard(b *testing.B) {
	head, err := page.Head("dashboard", "Single")
	if err != nil {
		b.Fatal(err)
	}
	var table strings.Builder
	table.WriteString("| nodes, pods | start | first paint: Overview | Pods | Storage | CPU, % of a core: Overview | Pods | anonymous memory |\n|---|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, size := range [][2]int{{1, 110}, {1000, 30000}} {
		b.Run(fmt.Sprint(size[1]), func(b *testing.B) { table.WriteString(measure(b, size[0], size[1])) })
	}
	fmt.Print(head + table.String())
}

// measure returns one row. Each paint is the first of its view, so no response is cached for it.
func measure(b *testing.B, nodes, pods int) string {
	api := httptest.NewServer(clustersim.Generate(nodes, pods))
	b.Cleanup(api.Close)
	kubeconfig := filepath.Join(b.TempDir(), "kubeconfig")
	text := fmt.Sprintf("{clusters: [{name: c, cluster: {server: %q}}], contexts: [{name: c, context: {cluster: c}}], current-context: c}", api.URL)
	if err := os.WriteFile(kubeconfig, []byte("---\n"+text), 0o600); err != nil {
		b.Fatal(err)
	}
	tab := browser.Start(b)
	tab.Open(b, api.URL+"/version") // starts a renderer, as a user's browser has
	start := time.Now()
	dashboard := browser.StartDashboard(b, *program, "dashboard", "--kubeconfig", kubeconfig)
	cells := []string{fmt.Sprintf("%d, %d", nodes, pods), fmt.Sprintf("%.1f s", time.Since(start).Seconds())}
	for _, view := range []string{"", "pods", "storage"} {
		tab.Open(b, dashboard.URL+view)
		cells = append(cells, fmt.Sprintf("%.0f ms", browser.Eval[float64](b, tab, firstPaint)))
		tab.Screenshot(b, "view-"+view)
	}
	usage := func() procfs.Usage {
		u, err := procfs.ReadUsage(dashboard.Process().Pid)
		if err != nil {
			b.Fatal(err)
		}
		return u
	}
	for _, view := range []string{"", "pods"} {
		tab.Open(b, dashboard.URL+view)
		tab.Shows(b, "Live")
		before := usage()
		time.Sleep(*window)
		cells = append(cells, fmt.Sprintf("%.1f", 100*(usage().CPU-before.CPU).Seconds()/window.Seconds()))
	}
	return "| " + strings.Join(slices.Concat(cells, []string{fmt.Sprintf("%d MiB", usage().Anon>>20)}), " | ") + " |\n"
}
