// Command metrics compares Holdfast's metrics server with upstream's. Each runs as a separate
// process, alternately and several times, against the same simulated kubelets and API server, with
// the same flags and requests. `bench/run metrics` builds both.
package main

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// options are the flags.
type options struct {
	holdfast, upstream, page string
	sizes                    []int
	resolution, load         time.Duration
	runs, rounds             int
}

func main() {
	o := options{sizes: []int{100, 1000, 5000}}
	flag.StringVar(&o.holdfast, "holdfast", "bin/bench/holdfast-metrics-server", "our `program`")
	flag.StringVar(&o.upstream, "upstream", "bin/bench/metrics-server", "upstream's `program`")
	flag.StringVar(&o.page, "page", "", "the `file` whose section is replaced; if empty, only print the results")
	flag.DurationVar(&o.resolution, "resolution", 10*time.Second, "the servers' --metric-resolution")
	flag.IntVar(&o.rounds, "rounds", 2, "periods over which scraping is measured")
	flag.DurationVar(&o.load, "load", 400*time.Millisecond, "how long each request is repeated")
	flag.IntVar(&o.runs, "runs", 3, "how often each server is started and measured at each size")
	flag.Func("nodes", "cluster `sizes`, ascending (default 100,1000,5000)", func(list string) error {
		o.sizes = nil
		for text := range strings.SplitSeq(list, ",") {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 {
				return fmt.Errorf("%q is not a number of nodes", text)
			}
			o.sizes = append(o.sizes, n)
		}
		return nil
	})
	flag.Parse()
	if err := run(&o); err != nil {
		fmt.Fprintln(os.Stderr, "metrics:", err)
		os.Exit(1)
	}
}

func run(o *options) error {
	if o.runs < 1 {
		return fmt.Errorf("-runs is %d, and must be at least 1", o.runs)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	head, err := page.Head("metrics", fmt.Sprintf("Scraping every %s; medians of %d runs, each of %d", o.resolution, o.runs, o.rounds))
	if err != nil {
		return err
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	var all []comparison
	for _, nodes := range o.sizes {
		c, err := compare(ctx, o, nodes, log.With("count", nodes))
		if err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		all = append(all, c)
	}
	text := head + tables(all)
	fmt.Print(text)
	if o.page == "" {
		return nil
	}
	return page.Replace(o.page, "metrics", text)
}
