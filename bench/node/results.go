package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

const (
	// defaultMaxPods is the capacity of a node with default settings.
	defaultMaxPods = 110
	// burstSize is the largest number of pods that are created at once.
	burstSize = 20
)

// noCollector is the contender that differs from upstream only in that containerd's stats collector is off, as Holdfast's is.
const noCollector = "upstream-no-collector"

// titles are the contenders' names in tables and in the chart.
var titles = map[string]string{"holdfast": "Holdfast", "upstream": "upstream", noCollector: "upstream, collector off", "podman": "Podman"}

// results are the raw results of a run. Sizes are in bytes, and durations in nanoseconds.
type results struct {
	Date       time.Time      `json:"date"`
	Machine    procfs.Machine `json:"machine"`
	Method     method         `json:"method"`
	Contenders []result       `json:"contenders"`
}

// A method holds the parameters of a run; the flags describe them.
type method struct {
	Sizes    sizes         `json:"sizes"`
	IdleAt   sizes         `json:"idleAt"`
	Starts   int           `json:"starts"`
	CRDs     int           `json:"crds,omitempty"`
	Rollouts int           `json:"rollouts,omitempty"`
	Rest     time.Duration `json:"rest,omitempty"`
	Settle   time.Duration `json:"settle"`
	Idle     time.Duration `json:"idle"`
}

func (m method) maxPods() int { return max(defaultMaxPods, slices.Max(m.Sizes)) }

// A result holds the measurements of one contender.
type result struct {
	Name       string      `json:"name"`
	Version    string      `json:"version"`
	Starts     []coldStart `json:"starts"`
	Bursts     []burst     `json:"bursts"`
	CrunBursts []burst     `json:"crunBursts,omitempty"` // Holdfast's, with crun in place of runc
	Exits      []exit      `json:"exits,omitempty"`
	Samples    []sample    `json:"samples"`
	CRDs       *crdSample  `json:"crds,omitempty"`
	Aged       *usage      `json:"aged,omitempty"`
	Failures   []string    `json:"failures,omitempty"`
}

// A coldStart holds times since the start of the contender's first process on an empty host.
type coldStart struct {
	Ready    time.Duration `json:"ready"`
	Response time.Duration `json:"response"` // from a pod, through its host port
}

// A burst is the start of several pods at once.
type burst struct {
	From    int           `json:"from"` // pods before
	To      int           `json:"to"`
	Took    time.Duration `json:"took"`
	HostCPU time.Duration `json:"hostCPU"`
}

// An exit holds times since the signal that ends the only container of a Job.
type exit struct {
	Status   time.Duration `json:"status"`   // the pod shows the exit
	Complete time.Duration `json:"complete"` // the Job has the condition Complete
}

// A sample is the usage of a contender that runs a number of pods.
type sample struct {
	Pods       int              `json:"pods"`
	Idle       time.Duration    `json:"idle,omitempty"` // the period of CPU; 0 if CPU was not measured
	Components map[string]usage `json:"components"`
}

// usage is the resource usage of a group of processes.
type usage struct {
	Processes int           `json:"processes"`
	Memory    int64         `json:"memory"`        // anonymous memory and page tables
	CPU       time.Duration `json:"cpu,omitempty"` // including reaped children
}

func (u usage) plus(v usage) usage {
	return usage{u.Processes + v.Processes, u.Memory + v.Memory, u.CPU + v.CPU}
}

// total is the usage of the contender, which excludes the workload.
func (s sample) total() usage {
	var sum usage
	for name, u := range s.Components {
		if name != workload {
			sum = sum.plus(u)
		}
	}
	return sum
}

// at returns the sample with a number of pods.
func (r *result) at(pods int) (sample, bool) {
	i := slices.IndexFunc(r.Samples, func(s sample) bool { return s.Pods == pods })
	if i < 0 {
		return sample{}, false
	}
	return r.Samples[i], true
}

// contender returns the result with a name, or nil.
func (r *results) contender(name string) *result {
	i := slices.IndexFunc(r.Contenders, func(c result) bool { return c.Name == name })
	if i < 0 {
		return nil
	}
	return &r.Contenders[i]
}

func (r *results) save(file string) error {
	data, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(data, '\n'), 0o644)
}

func readResults(file string) (*results, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var r results
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, fmt.Errorf("decode %s: %w", file, err)
	}
	if len(r.Contenders) == 0 || len(r.Method.Sizes) == 0 {
		return nil, fmt.Errorf("%s has no results: write it with -json", file)
	}
	return &r, nil
}
