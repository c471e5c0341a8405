//go:build full

package scale

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var upstreamDir = flag.String("upstream", "", "the directory with upstream's kubelet and metrics-server")

// A measurement is the usage of each program in each situation.
type measurement map[situation]map[string]apimeter.Usage

// BenchmarkRequests takes Holdfast's programs through the situations of TestRequestBudget, and then
// upstream's kubelet and metrics server, each in a new cluster.
func BenchmarkRequests(b *testing.B) {
	head, err := page.Head("requests", "Single")
	testkit.Must(b, err)
	var ours, theirs measurement
	b.Run("holdfast", func(b *testing.B) { ours = measure(startCluster(b)) })
	b.Run("upstream", func(b *testing.B) {
		c := startCluster(b)
		c.kubelet = filepath.Join(*upstreamDir, "kubelet")
		c.metricsServer = filepath.Join(*upstreamDir, "metrics-server")
		theirs = measure(c)
	})
	if b.Failed() {
		return
	}

	fmt.Println(head + table(ours, theirs))
}

func measure(c *cluster) measurement {
	m := measurement{}
	runSituations(c, func(s situation, program string, usage apimeter.Usage) {
		if m[s] == nil {
			m[s] = map[string]apimeter.Usage{}
		}
		m[s][program] = usage
	})
	return m
}

func table(ours, theirs measurement) string {
	var text strings.Builder
	text.WriteString("| situation | kubelet | upstream's | ratio | metrics server | upstream's | ratio | provisioner | node cleanup |\n")
	text.WriteString("|---|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, s := range []situation{start, idle, watchesEnd, versionExpired, rollout, throttled, outage} {
		cells := []string{string(s)}
		for _, program := range []string{"kubelet", "metrics server"} {
			cells = append(cells, cell(ours[s][program]), cell(theirs[s][program]), ratio(ours[s][program], theirs[s][program]))
		}
		cells = append(cells, cell(ours[s]["provisioner"]), cell(ours[s]["node cleanup"]))
		fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | "))
	}
	return text.String()
}

// cell returns the requests, in parentheses the reads that need etcd, and the received bytes.
func cell(u apimeter.Usage) string {
	return fmt.Sprintf("%d (%d), %d kB", u.Requests, u.Uncached, u.Bytes/1000)
}

func ratio(ours, theirs apimeter.Usage) string {
	if theirs.Requests == 0 {
		return "–"
	}
	return fmt.Sprintf("%.2f", float64(ours.Requests)/float64(theirs.Requests))
}
