// Command width measures how the cost of each command and endpoint grows with the node. It runs them on a node of a
// usual size and on one of ten times that size, and compares their CPU, API requests and bytes written.
//
// Each node is on an isolated host, where this program runs again to measure it.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/bench/isolated"
	"github.com/holdfast-dev/holdfast/bench/page"
)

const (
	// factor is the size of the large node divided by that of the usual one.
	factor = 10
	// worst is the number of rows in the page.
	worst = 5
	// A smaller count of the usual node is rounded up to these for its ratio, because an idle node also renews its Lease
	// and saves its store.
	minRequests, minWritten = 1, 256 << 10
	// optionsVariable passes the options to the program on the isolated host.
	optionsVariable = "HOLDFAST_BENCH_WIDTH"
)

// options are the command's flags, and the empty Repository that each node copies.
type options struct {
	Bin, Cases, Profiles string
	Repository           string
	Size, Replicas       int
	Seed                 uint64
}

// A cost is the result of a case on one node. The memory is the peak of resident bytes.
type cost struct {
	Name string
	// Command is the CPU of the command with its children, and Agent that of the agent and the dashboard.
	Command, Agent             time.Duration
	CommandMemory, AgentMemory int64
	// Requests are those that the API has served, to any client.
	Requests float64
	// Written are the bytes that the command and the agent have written to disks.
	Written int64
}

func (c cost) cpu() float64 { return (c.Command + c.Agent).Seconds() }

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench/width:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var o options
	if text := os.Getenv(optionsVariable); text != "" {
		if err := json.Unmarshal([]byte(text), &o); err != nil {
			return err
		}
		return measureNode(ctx, o)
	}

	flag.StringVar(&o.Bin, "bin", "bin/holdfast", "the binary to measure, beside its directory runtime")
	flag.StringVar(&o.Cases, "cases", "", "run only the cases whose names match this regular expression, and those that they need")
	flag.StringVar(&o.Profiles, "profiles", "", "write CPU profiles of the large node's agent to this directory, for \"go tool pprof DIR/CASE.*\"; this raises the ratios")
	flag.IntVar(&o.Size, "size", 10, "the number of applications on the usual node")
	flag.IntVar(&o.Replicas, "replicas", 1, "pods of each application: 1, or 0 for cases that need neither pods nor data")
	flag.Uint64Var(&o.Seed, "seed", 1, "seed of the generated manifests and files")
	file := flag.String("page", "", "the page to write the worst cases to; default: only print them")
	flag.Parse()
	if err := o.complete(); err != nil {
		return err
	}
	table, err := page.Begin(ctx, page.Config{
		File: *file, Part: "width", VersionCommand: []string{o.Bin, "version"},
		Method: fmt.Sprintf("One run with seed %d.", o.Seed),
	})
	if err != nil {
		return err
	}

	// restic calibrates the cost of a new key by the clock, so both nodes get a copy of one repository.
	if o.Repository, err = os.MkdirTemp("/var/tmp", "holdfast-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.Repository)) }()
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(o.Bin), "runtime/restic"), "init", "--no-cache", "--repo", o.Repository)
	cmd.Env = []string{"RESTIC_PASSWORD=" + password}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("create a repository: %w\n%s", err, out)
	}

	usual, err := measureIsolated(ctx, o, o.Size, "")
	if err != nil {
		return err
	}
	large, err := measureIsolated(ctx, o, o.Size*factor, o.Profiles)
	if err != nil {
		return err
	}
	fmt.Println(format(o.Size, usual, large, len(usual)))
	return table.Finish(format(o.Size, usual, large, worst) + fmt.Sprintf("\nThese are the highest ratios of %d cases.\n", len(usual)))
}

// complete checks the options, and makes their paths absolute.
func (o *options) complete() (err error) {
	pattern, err := regexp.Compile(o.Cases)
	if err != nil {
		return fmt.Errorf("-cases: %w", err)
	}
	if len(selectCases(allCases(), pattern)) == 0 {
		return errors.New("-cases matches no case of bench/width/cases.go")
	}
	if o.Bin, err = filepath.Abs(o.Bin); err != nil || o.Profiles == "" {
		return err
	}
	if o.Profiles, err = filepath.Abs(o.Profiles); err != nil {
		return err
	}
	return os.MkdirAll(o.Profiles, 0o755)
}

// measureIsolated runs [measureNode] on a new isolated host.
func measureIsolated(ctx context.Context, o options, size int, profiles string) (costs []cost, err error) {
	o.Size, o.Profiles = size, profiles
	text, errOptions := json.Marshal(o)
	self, errSelf := os.Executable()
	if err := errors.Join(errOptions, errSelf); err != nil {
		return nil, err
	}
	host, err := isolated.New()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, host.Remove()) }()

	cmd := host.Command(ctx, self, optionsVariable+"="+string(text))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("measure %d applications: %w", size, err)
	}
	err = json.Unmarshal(out, &costs)
	return costs, err
}

// A comparison has the costs of one case on both nodes.
type comparison struct{ usual, large cost }

func (c comparison) cpu() float64 { return c.large.cpu() / c.usual.cpu() }

func (c comparison) requests() float64 {
	return c.large.Requests / max(c.usual.Requests, minRequests)
}

func (c comparison) written() float64 {
	return float64(c.large.Written) / float64(max(c.usual.Written, minWritten))
}

func (c comparison) highest() float64 { return max(c.cpu(), c.requests(), c.written()) }

// format returns a table of the cases with the highest ratios. usual and large have the same cases in the same order.
func format(size int, usual, large []cost, limit int) string {
	rows := make([]comparison, len(usual))
	for i := range rows {
		rows[i] = comparison{usual[i], large[i]}
	}
	slices.SortStableFunc(rows, func(a, b comparison) int { return cmp.Compare(b.highest(), a.highest()) })

	var text strings.Builder
	fmt.Fprintf(&text, "| case, with %d → %d applications | CPU | ratio | API requests | ratio | written | ratio | the command's peak memory | the agent's |\n", size, size*factor)
	text.WriteString("|---|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, r := range rows[:min(limit, len(rows))] {
		u, l := r.usual, r.large
		fmt.Fprintf(&text, "| %s | %.3f → %.3f s | %.1f | %.0f → %.0f | %.1f | %.1f → %.1f MiB | %.1f | %s | %s |\n",
			u.Name, u.cpu(), l.cpu(), r.cpu(), u.Requests, l.Requests, r.requests(), mebibytes(u.Written), mebibytes(l.Written), r.written(),
			formatGrowth(u.CommandMemory, l.CommandMemory), formatGrowth(u.AgentMemory, l.AgentMemory))
	}
	return text.String()
}

func mebibytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }

func formatGrowth(from, to int64) string {
	if to == 0 {
		return "–"
	}
	return fmt.Sprintf("%d → %d MiB", from>>20, to>>20)
}
