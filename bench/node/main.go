// Command node measures a whole node beside its peers: `holdfast up`, the upstream stack and
// `podman kube play`, one after the other and with the same pods. docs/performance.md describes
// the method.
//
// Each contender runs on an isolated host (host.go), where a second copy of this command starts and
// measures it (measure.go). The results are one JSON document, from which the tables and the chart
// are generated.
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
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/procfs"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench/node:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if encoded, ok := os.LookupEnv(jobVariable); ok {
		return work(ctx, encoded)
	}

	j := job{Method: method{Sizes: sizes{0, 10, defaultMaxPods}, IdleAt: sizes{0, defaultMaxPods}}}
	flag.StringVar(&j.Holdfast, "bin", "bin/holdfast", "the `binary` to measure, with its runtime directory beside it")
	flag.StringVar(&j.Upstream, "upstream", "bin/bench/upstream", "the `directory` that build.sh has filled")
	flag.StringVar(&j.Crun, "crun", "", "also time Holdfast's bursts with this crun `binary`, such as bin/tools/crun")
	flag.Var(&j.Method.Sizes, "sizes", "ascending pod `counts` at which memory is measured")
	flag.Var(&j.Method.IdleAt, "idle-at", "those of the `counts` at which idle CPU is measured too")
	flag.IntVar(&j.Method.Starts, "starts", 3, "number of cold starts")
	flag.IntVar(&j.Method.CRDs, "crds", 0, "also measure a node with this many large CustomResourceDefinitions")
	flag.IntVar(&j.Method.Rollouts, "rollouts", 0, "also measure a node after this many rollouts")
	// By then both contenders have finished their background work, and have had a periodic garbage collection.
	flag.DurationVar(&j.Method.Rest, "rest", 3*time.Minute, "delay between the last definition or rollout and its measurement")
	flag.DurationVar(&j.Method.Settle, "settle", 15*time.Second, "delay between the last pod's start and a measurement")
	flag.DurationVar(&j.Method.Idle, "idle", time.Minute, "how long an idle node is observed")
	names := flag.String("contenders", "holdfast,upstream,"+noCollector+",podman", "what to measure, in this order")
	output := flag.String("json", "", "write the raw results to this `file`")
	input := flag.String("from", "", "measure nothing, and read the raw results from this `file`")
	docs := flag.Bool("docs", false, "write the tables and the chart into the documentation")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("%q is not a flag (-help lists them)", flag.Arg(0))
	}

	if *docs && *input == "" {
		if err := page.RequireQuiet(ctx); err != nil {
			return err
		}
	}

	var r *results
	var err error
	if *input != "" {
		r, err = readResults(*input)
	} else {
		r, err = compare(ctx, j, strings.Split(*names, ","), *output)
	}
	if err != nil {
		return err
	}
	fmt.Print(r.comparison(), "\n", r.processes())
	if *docs {
		if err := r.writeDocs(); err != nil {
			return err
		}
	}
	if *input == "" && slices.ContainsFunc(r.Contenders, func(c result) bool { return len(c.Failures) > 0 }) {
		return errors.New("a contender failed, so the results are incomplete")
	}
	return nil
}

// compare measures the contenders in turn, and saves the results after each one if file is set.
func compare(ctx context.Context, j job, names []string, file string) (*results, error) {
	for _, name := range names {
		if titles[name] == "" {
			return nil, fmt.Errorf("-contenders: unknown name %q: choose from holdfast, upstream, %s and podman", name, noCollector)
		}
	}
	if j.Method.Starts < 0 || j.Method.CRDs < 0 || j.Method.Rollouts < 0 || j.Method.Idle <= 0 {
		return nil, errors.New("-starts, -crds and -rollouts must not be negative, and -idle must be positive")
	}
	r := &results{Date: time.Now().UTC().Truncate(time.Second), Method: j.Method}
	var errs [4]error
	j.Holdfast, errs[0] = filepath.Abs(j.Holdfast)
	j.Upstream, errs[1] = filepath.Abs(j.Upstream)
	r.Machine, errs[2] = procfs.ReadMachine(runtime.NumCPU())
	if j.Crun != "" {
		j.Crun, errs[3] = filepath.Abs(j.Crun)
	}
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	// Report a missing binary before the long part of the run.
	for _, name := range names {
		version, err := j.version(ctx, name)
		if err != nil {
			return nil, err
		}
		r.Contenders = append(r.Contenders, result{Name: name, Version: version})
	}
	for i := range r.Contenders {
		if err := r.Contenders[i].measure(ctx, j); err != nil {
			return nil, err
		}
		if file == "" {
			continue
		}
		if err := r.save(file); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// measure runs each of a contender's phases on a new host. A failure of the contender is part of
// the result, not an error.
func (r *result) measure(ctx context.Context, j job) error {
	j.Contender = r.Name
	if r.Name == "podman" {
		j.Method.Idle = min(j.Method.Idle, podmanIdle)
	}
	phases := append(slices.Repeat([]phase{phaseStart}, j.Method.Starts), phaseGrow)
	// A few pods give the stats collector little to do, so one upstream is enough.
	if r.Name == "holdfast" || r.Name == "upstream" {
		phases = append(phases, phaseExits)
	}
	if j.Method.CRDs > 0 {
		phases = append(phases, phaseCRDs)
	}
	if j.Method.Rollouts > 0 {
		phases = append(phases, phaseAge)
	}
	if j.Crun != "" && r.Name == "holdfast" {
		phases = append(phases, phaseCrun)
	}
	for _, j.Phase = range phases {
		if err := awaitQuiet(ctx); err != nil {
			return err
		}
		out, err := runOnNewHost(ctx, j)
		if err != nil {
			return fmt.Errorf("measure %s: %w", r.Name, err)
		}
		var part result
		if err := json.Unmarshal(out, &part); err != nil {
			return fmt.Errorf("decode the result of %s: %w", r.Name, err)
		}
		r.Starts = append(r.Starts, part.Starts...)
		r.Bursts = append(r.Bursts, part.Bursts...)
		r.CrunBursts = append(r.CrunBursts, part.CrunBursts...)
		r.Exits = append(r.Exits, part.Exits...)
		r.Samples = append(r.Samples, part.Samples...)
		r.CRDs, r.Aged = cmp.Or(part.CRDs, r.CRDs), cmp.Or(part.Aged, r.Aged)
		r.Failures = append(r.Failures, part.Failures...)
	}
	return nil
}

// version returns the version of a contender's main binary.
func (j job) version(ctx context.Context, name string) (string, error) {
	upstream := []string{filepath.Join(j.Upstream, "kube-apiserver"), "--version"}
	command := map[string][]string{
		"holdfast":  {j.Holdfast, "version"},
		"upstream":  upstream,
		noCollector: upstream,
		"podman":    {"podman", "--version"},
	}[name]
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w (`make deps-bench` and `bench/run build-docs` provide the contenders)", strings.Join(command, " "), err)
	}
	line, _, _ := strings.Cut(string(out), "\n")
	return strings.Join(strings.Fields(line), " "), nil
}

// sizes is a flag with ascending pod counts.
type sizes []int

func (s *sizes) String() string {
	var texts []string
	for _, n := range *s {
		texts = append(texts, strconv.Itoa(n))
	}
	return strings.Join(texts, ",")
}

func (s *sizes) Set(list string) error {
	var parsed sizes
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 {
			return fmt.Errorf("%q is not a number of pods", text)
		}
		if len(parsed) > 0 && n <= slices.Max(parsed) {
			return errors.New("the counts must ascend")
		}
		parsed = append(parsed, n)
	}
	*s = parsed
	return nil
}
