package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/bench/isolated"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// jobVariable is the environment variable that passes a job to the command on an isolated host.
	jobVariable           = "HOLDFAST_BENCH_JOB"
	hostName, hostAddress = isolated.Name, isolated.Address
)

// A job is one phase of a contender's measurement.
type job struct {
	Contender          string
	Phase              phase
	Method             method
	Holdfast, Upstream string // absolute paths
	Crun               string // an absolute path, or empty
}

// A phase is what a job measures.
type phase string

const (
	phaseStart phase = "start"
	phaseGrow  phase = "grow"
	phaseExits phase = "exits"
	phaseCRDs  phase = "crds"
	phaseAge   phase = "age"
	phaseCrun  phase = "crun"
)

// runOnNewHost runs a job on an isolated host, and returns its output.
func runOnNewHost(ctx context.Context, j job) (out []byte, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	host, err := isolated.New()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, host.Remove()) }()
	cmd := host.Command(ctx, self, jobVariable+"="+string(encoded))
	cmd.Stderr = os.Stderr
	if out, err = cmd.Output(); err != nil {
		return nil, fmt.Errorf("run on an isolated host: %w", cmp.Or(ctx.Err(), err))
	}
	return out, nil
}

// awaitQuiet waits a few seconds at most for the CPUs to be nearly idle. The kernel removes the
// network namespaces and cgroups of the previous host in the background.
func awaitQuiet(ctx context.Context) error {
	const period, attempts = 500 * time.Millisecond, 10
	for range attempts {
		before, errBefore := procfs.HostCPU()
		retry.Sleep(ctx, period)
		after, errAfter := procfs.HostCPU()
		if err := errors.Join(errBefore, errAfter, ctx.Err()); err != nil || after-before < period/10 {
			return err
		}
	}
	return nil
}
