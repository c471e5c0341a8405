// Command metrics compares Holdfast's metrics server with upstream's. Each runs as a separate
// process, against simulated kubelets and a simulated API server.
//
// By default it measures the cost of collecting while pods are replaced. With -requests it measures
// requests instead, starting the servers alternately and several times. `bench/run metrics` builds
// both servers.
package main

import (
	"cmp"
	"context"
	"errors"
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
	baseline, profile, rows  string
	cases                    []string
	requests, large          bool
	sizes                    []int
	resolution, load         time.Duration
	runs, rounds             int
}

func main() {
	var o options
	flag.StringVar(&o.holdfast, "holdfast", "bin/holdfast-metrics-server", "Holdfast's `binary`")
	flag.StringVar(&o.upstream, "upstream", "bin/bench/upstream/metrics-server", "upstream's `binary`")
	flag.StringVar(&o.page, "page", "", "the `file` whose section is replaced; if empty, only print the results")
	flag.StringVar(&o.rows, "rows", "", "the `file` in which to save the row for the table of the five systems")
	flag.BoolVar(&o.requests, "requests", false, "measure requests instead of collecting")
	flag.BoolVar(&o.large, "large", false, "measure collecting in a large cluster, one case after the other, and the resources to request")
	flag.DurationVar(&o.resolution, "resolution", 0, "the servers' --metric-resolution (default 15s, as in their manifests; 10s with -requests)")
	flag.IntVar(&o.rounds, "rounds", 0, "periods over which collecting is measured (default 8; 2 with -requests)")
	flag.DurationVar(&o.load, "load", 400*time.Millisecond, "with -requests, how long each request is repeated")
	flag.IntVar(&o.runs, "runs", 3, "with -requests, how often each server is started and measured at each size")
	flag.Func("nodes", "cluster `sizes`, ascending (default 1000; 5000 with -large; 100,1000,5000 with -requests)", func(list string) error {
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
	flag.StringVar(&o.baseline, "baseline", "", "an earlier `binary` of Holdfast's, which adds the cases baseline and baseline-reader")
	flag.StringVar(&o.profile, "profile", "", "after measuring, write a CPU profile of the case default to this `file`, and of the case reader to file.reader")
	flag.Func("cases", "the `cases` of collecting (default upstream,default,reader and, without -large, compact; also metadata, gitops and filter)", func(list string) error {
		o.cases = strings.Split(list, ",")
		return nil
	})
	flag.Parse()
	if err := run(&o); err != nil {
		fmt.Fprintln(os.Stderr, "metrics:", err)
		os.Exit(1)
	}
}

func run(o *options) error {
	if o.runs < 1 || o.rounds < 0 {
		return errors.New("-runs and -rounds must be positive")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	if !o.requests {
		return runCosts(ctx, o, log)
	}
	if o.page != "" {
		return errors.New("the results of -requests are only printed: omit -page")
	}
	text, err := runRequests(ctx, o, log)
	fmt.Print(text)
	return err
}

func runCosts(ctx context.Context, o *options, log *slog.Logger) error {
	o.resolution, o.rounds = cmp.Or(o.resolution, 15*time.Second), cmp.Or(o.rounds, 8)
	// The cases run at once, and more simulated clusters would overload a small host.
	part, nodes, cases := "metrics", 1000, []string{"upstream", "default", "reader", "compact"}
	if o.large {
		part, nodes, cases = "metrics-large", 5000, []string{"upstream", "default", "reader"}
	}
	if o.sizes == nil {
		o.sizes = []int{nodes}
	}
	if o.cases == nil {
		o.cases = cases
		if o.baseline != "" {
			o.cases = append(o.cases, "baseline", "baseline-reader")
		}
	}
	table, err := page.Begin(ctx, page.Config{
		File: o.page, Part: part, VersionCommand: []string{o.holdfast, "--version"}, Method: fmt.Sprintf("Means of %d rounds.", o.rounds),
	})
	if err != nil {
		return err
	}

	var text strings.Builder
	for _, nodes := range o.sizes {
		all, err := measureCosts(ctx, o, nodes, log.With("count", nodes))
		if err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		text.WriteString(costTable(nodes, o.resolution, all) + "\n")
		if o.large {
			text.WriteString(sizingTable(nodes, all) + "\n")
		}
		if err := validateCosts(nodes, all); err != nil {
			fmt.Print(text.String())
			return fmt.Errorf("the results for %d nodes are invalid: %w", nodes, err)
		}
		if err := table.SaveRows(o.rows, systemRows(nodes, all)...); err != nil {
			return err
		}
	}
	return table.Finish(text.String())
}

func runRequests(ctx context.Context, o *options, log *slog.Logger) (string, error) {
	o.resolution, o.rounds = cmp.Or(o.resolution, 10*time.Second), cmp.Or(o.rounds, 2)
	if o.sizes == nil {
		o.sizes = []int{100, 1000, 5000}
	}
	head, err := page.Head("metrics-requests", fmt.Sprintf("Scraping every %s; medians of %d runs, each of %d", o.resolution, o.runs, o.rounds))
	if err != nil {
		return "", err
	}
	var all []comparison
	for _, nodes := range o.sizes {
		c, err := compare(ctx, o, nodes, log.With("count", nodes))
		if err != nil {
			return "", fmt.Errorf("%d nodes: %w", nodes, err)
		}
		all = append(all, c)
	}
	return head + tables(all), nil
}
