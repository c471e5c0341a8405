package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/bench/olddisk"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	rootDir   = "/var/lib/holdfast"
	upCommand = "holdfast up --detach --config node.yaml"
	// proxyURL is the address of "kubectl proxy".
	proxyURL = "http://127.0.0.1:8001"

	// The agent is idle once it uses less than quietCPU in a quietPeriod.
	quietCPU    = 20 * time.Millisecond
	quietPeriod = 500 * time.Millisecond
	caseTimeout = 20 * time.Minute
)

func volumesDisk() olddisk.Disk { return olddisk.Disk{Image: "volumes.img", Dir: rootDir + "/volumes"} }

// measureNode starts a node, runs the cases, and prints their costs as JSON. It runs on an isolated host, with which
// its processes and files are removed.
func measureNode(ctx context.Context, o options) error {
	if err := startNode(ctx, o); err != nil {
		return err
	}
	var costs []cost
	for _, c := range selectCases(allCases(), regexp.MustCompile(o.Cases)) {
		result, err := measure(ctx, c, o.Profiles)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		fmt.Fprintf(os.Stderr, "%s %d applications, %s: command %.3f s, %d MiB; agent %.3f s; %.0f requests, %.1f MiB written\n",
			time.Now().Format(time.TimeOnly), o.Size, c.name, result.Command.Seconds(), result.CommandMemory>>20, result.Agent.Seconds(),
			result.Requests, mebibytes(result.Written))
		costs = append(costs, result)
	}
	return json.NewEncoder(os.Stdout).Encode(costs)
}

func startNode(ctx context.Context, o options) error {
	for path, text := range inputs(o) {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
	}
	if err := os.Setenv("PATH", filepath.Dir(o.Bin)+":"+os.Getenv("PATH")); err != nil {
		return err
	}
	if err := volumesDisk().Create(ctx); err != nil {
		return err
	}
	if err := os.CopyFS("/var/lib/repository", os.DirFS(o.Repository)); err != nil {
		return err
	}
	// The first backup checks the repository. Under the name kubectl, the proxy does not count as the agent.
	return script(`mv password /var/lib; ` + upCommand + `; holdfast backup --now
ln -s "$(command -v holdfast)" kubectl; ./kubectl proxy >proxy.log 2>&1 &
until grep -qs Starting proxy.log; do kill -0 $!; sleep 0.1; done`)(ctx)
}

// measure runs a case. Its cost includes what the agent does afterwards, until the agent is idle.
func measure(ctx context.Context, c benchCase, profiles string) (_ cost, err error) {
	ctx, cancel := context.WithTimeout(ctx, caseTimeout)
	defer cancel()
	if c.prepare != nil {
		if err := c.prepare(ctx); err != nil {
			return cost{}, err
		}
	}
	url := proxyURL + c.api
	if c.dashboard != "" {
		address, stop, err := startDashboard(ctx)
		if err != nil {
			return cost{}, err
		}
		defer stop()
		url = address + c.dashboard
	}
	// Reading the counts costs the agent CPU, so it is outside of the time that is measured.
	if _, err := awaitIdle(ctx); err != nil {
		return cost{}, err
	}
	countsBefore, err := readCounts(ctx)
	if err != nil {
		return cost{}, err
	}
	before, err := awaitIdle(ctx)
	if err != nil {
		return cost{}, err
	}
	for _, p := range before {
		if err := procfs.ResetPeak(p.PID); err != nil {
			return cost{}, err
		}
	}
	if profiles != "" && len(before) > 0 {
		stop := startProfiler(ctx, filepath.Join(profiles, regexp.MustCompile(`\W+`).ReplaceAllString(c.name, "_")))
		defer func() { err = errors.Join(err, stop()) }()
	}

	result := cost{Name: c.name}
	runs := max(c.runs, 1)
	for range runs {
		if c.command == "" {
			_, err = get(ctx, url)
		} else {
			err = runCommand(ctx, c.command, &result)
		}
		if err != nil {
			return cost{}, err
		}
	}
	after, err := awaitIdle(ctx)
	if err != nil {
		return cost{}, err
	}
	countsAfter, err := readCounts(ctx)
	result.Requests = (countsAfter.requests - countsBefore.requests) / float64(runs)
	result.Written = (result.Written + countsAfter.written - countsBefore.written) / int64(runs)
	result.Command /= time.Duration(runs)
	result.Agent = (cpuOf(after) - cpuOf(before)) / time.Duration(runs)
	for _, p := range after {
		result.AgentMemory = max(result.AgentMemory, p.Peak)
	}
	return result, err
}

// runCommand runs a shell command, and adds its usage to c.
func runCommand(ctx context.Context, command string, c *cost) error {
	cmd := exec.CommandContext(ctx, "sh", "-ec", command)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	state := cmd.ProcessState
	c.Command += state.UserTime() + state.SystemTime()
	usage := state.SysUsage().(*syscall.Rusage)
	c.CommandMemory = max(c.CommandMemory, int64(usage.Maxrss)<<10) //nolint:unconvert // int32 on arm
	c.Written += int64(usage.Oublock) * 512                         //nolint:unconvert // int32 on arm
	return nil
}

// script returns a function that runs a shell command without measuring it.
func script(command string) func(context.Context) error {
	return func(ctx context.Context) error { return runCommand(ctx, command, &cost{}) }
}

func get(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("get %s: %s: %.200s", url, response.Status, body)
	}
	return body, err
}

// awaitIdle waits for a quiet period, and returns the processes of the agent and the dashboard as they were before it.
func awaitIdle(ctx context.Context) ([]procfs.Process, error) {
	last, err := servers()
	for err == nil && retry.Sleep(ctx, quietPeriod) {
		var next []procfs.Process
		if next, err = servers(); err == nil && cpuOf(next)-cpuOf(last) < quietCPU {
			return last, nil
		}
		last = next
	}
	return nil, fmt.Errorf("wait until the agent is idle: %w", errors.Join(err, ctx.Err()))
}

func servers() (found []procfs.Process, _ error) {
	all, err := procfs.Processes()
	for _, p := range all {
		if p.Name == "holdfast" {
			found = append(found, p)
		}
	}
	return found, err
}

func cpuOf(processes []procfs.Process) (sum time.Duration) {
	for _, p := range processes {
		sum += p.CPU + p.ChildCPU
	}
	return sum
}

// startDashboard returns the address of a new dashboard, without a final slash.
func startDashboard(ctx context.Context) (address string, stop func(), _ error) {
	cmd := exec.CommandContext(ctx, "holdfast", "dashboard")
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", nil, err
	}
	if err := cmd.Start(); err != nil {
		return "", nil, err
	}
	stop = func() {
		_ = cmd.Process.Kill() // It may have exited.
		_ = cmd.Wait()
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		stop()
		return "", nil, fmt.Errorf("read the dashboard's address: %w", err)
	}
	return strings.TrimRight(line, "/\n"), stop, nil
}

// startProfiler writes CPU profiles of the agent to numbered files until it is stopped. It takes several, because
// the length of a profile must be known at its start.
func startProfiler(ctx context.Context, prefix string) (stop func() error) {
	var stopped atomic.Bool
	var profiler errgroup.Group
	profiler.Go(func() error {
		for i := 0; !stopped.Load(); i++ {
			data, err := get(ctx, proxyURL+kubeletPath+"/debug/pprof/profile?seconds=3")
			if err != nil {
				return fmt.Errorf("profile the agent: %w", err)
			}
			if err := os.WriteFile(fmt.Sprint(prefix, ".", i), data, 0o644); err != nil {
				return err
			}
		}
		return nil
	})
	return func() error {
		stopped.Store(true)
		return profiler.Wait()
	}
}
