// Command stats compares the cost of serving stats with upstream's: the Summary and
// /metrics/resource of a full node. Both serve the same stats.
//
// Upstream's handlers get them precomputed. Its kubelet's work of querying the runtime and cAdvisor
// and merging the responses is not measured, so the comparison is in its favour. Holdfast is also
// measured with a collection before each request, although it collects only every ten seconds;
// there the cgroup readings are precomputed.
//
// Package testing measures each request five times, alternating sides, and the minimum is reported:
// on a shared host, any excess is noise from other processes.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// ctx is the context of all requests.
var ctx = context.Background()

func main() {
	out := flag.String("page", "", "Markdown page to write the tables into; empty: none")
	flag.Parse()
	text, err := report()
	if err == nil {
		fmt.Print(text)
		if *out != "" {
			err = page.Replace(*out, "stats", text)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench/stats:", err)
		os.Exit(1)
	}
}
