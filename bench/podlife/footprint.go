package podlife

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// fullSize is the number of pods with which the idle agent is measured.
	fullSize = 110
	// settle is the delay between the last pod running and the start of the measurement.
	settle = 20 * time.Second
	// idle is how long the idle agent is observed.
	idle = time.Minute
	// restarts is how often the agent is restarted, with restartSize pods.
	restarts, restartSize = 5, 50
)

// A Footprint is an agent's resource usage while it starts pods and while it is idle.
type Footprint struct {
	Start   cost         // of all pods, from create to Running
	Idle    procfs.Usage // at the end of the minute; CPU: during it
	Restart Series       // agent start → a previously bound pod is running
}

// MeasureFootprint fills a node step by step. stop stops its agent, and start starts it and returns
// its process ID. The node has no pods afterwards.
func MeasureFootprint(ctx context.Context, n Node, stop func() error, start func() (int, error)) (*Footprint, error) {
	n = n.withDefaults()
	w, err := follow(ctx, n.Client)
	if err != nil {
		return nil, err
	}
	defer func() { w.Stop() }() // whichever watch is open by then
	f := &Footprint{}
	var pods []string
	grow := func(size int) error {
		n.Say("%d pods", size)
		more := crowd(fmt.Sprint("idle-", size), size-len(pods))
		pods = append(pods, more...)
		used, err := n.startCost(ctx, w, more)
		f.Start.Agent += used.Agent
		f.Start.Runtime += used.Runtime
		return err
	}
	if err := grow(restartSize); err != nil {
		return nil, err
	}
	for i := range restarts {
		n.Say("restart %d of %d", i+1, restarts)
		if err := stop(); err != nil {
			return nil, err
		}
		took, err := n.comeBack(ctx, w, fmt.Sprint("after-restart-", i), start)
		if err != nil {
			return nil, err
		}
		f.Restart = append(f.Restart, took)
	}
	if err := grow(fullSize); err != nil {
		return nil, err
	}
	if f.Idle, err = idleMinute(ctx, n.Agent); err != nil {
		return nil, err
	}
	_, err = n.remove(ctx, w, pods)
	return f, err
}

// startCost starts pods, and returns the cost of all together. It prints their CRI calls.
func (n Node) startCost(ctx context.Context, w *follower, pods []string) (cost, error) {
	callsBefore, err := n.runtimeCalls(ctx)
	if err != nil {
		return cost{}, err
	}
	began, err := n.used()
	if err != nil {
		return cost{}, err
	}
	if _, err := n.start(ctx, w, pods); err != nil {
		return cost{}, err
	}
	used, err := n.since(began, 1)
	if err != nil {
		return cost{}, err
	}
	calls, err := n.runtimeCalls(ctx)
	n.Say("CRI calls per pod: %s", callsPerPod(callsBefore, calls, len(pods)))
	return used, err
}

// comeBack binds a pod while the agent is stopped, and returns the time from the agent's restart
// until the API reports the pod as running.
func (n *Node) comeBack(ctx context.Context, w *follower, pod string, start func() (int, error)) (time.Duration, error) {
	if _, err := n.create(ctx, []string{pod}); err != nil {
		return 0, err
	}
	began := time.Now()
	pid, err := start()
	if err != nil {
		return 0, err
	}
	n.Agent = pid
	ended, err := w.await(ctx, []string{pod}, "Running")
	if err != nil {
		return 0, err
	}
	_, err = n.remove(ctx, w, []string{pod})
	return ended.Sub(began), err
}

// idleMinute waits until the agent has settled, and returns its idle usage.
func idleMinute(ctx context.Context, agent int) (u procfs.Usage, err error) {
	if !retry.Sleep(ctx, settle) {
		return u, ctx.Err()
	}
	before, err := procfs.ReadUsage(agent)
	if err != nil {
		return u, err
	}
	if !retry.Sleep(ctx, idle) {
		return u, ctx.Err()
	}
	u, err = procfs.ReadUsage(agent)
	u.CPU -= before.CPU
	return u, err
}

// FootprintTable formats the results as Markdown: Holdfast's alone, or next to upstream's.
func FootprintTable(ours, upstream *Footprint) string {
	t := newTable(ours, upstream)
	t.mib(fmt.Sprintf("anonymous memory, %d pods", fullSize), func(f *Footprint) int64 { return f.Idle.Anon })
	t.ms(fmt.Sprintf("CPU per idle minute, %d pods", fullSize), func(f *Footprint) time.Duration { return f.Idle.CPU })
	t.ms(fmt.Sprintf("CPU per pod started, 0 → %d pods", fullSize), func(f *Footprint) time.Duration { return f.Start.Agent / fullSize })
	t.ms("containerd's CPU per pod started", func(f *Footprint) time.Duration { return f.Start.Runtime / fullSize })
	t.ms(fmt.Sprintf("restart with %d pods → a pending pod runs, median of %d", restartSize, restarts),
		func(f *Footprint) time.Duration { return f.Restart.Quantile(0.5) })
	return t.String()
}
