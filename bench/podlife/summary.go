package podlife

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// summaryPeriod is the resolution that the manifests of the metrics server set.
	summaryPeriod = 15 * time.Second
	// Upstream's kubelet finds a new pod's volumes within a minute, and measures them every one to two.
	volumesTimeout = 4 * time.Minute
)

// A NodeCPU is the CPU time of a node's lasting processes.
type NodeCPU struct{ Agent, Runtime, Shims time.Duration }

func (c NodeCPU) total() time.Duration { return c.Agent + c.Runtime + c.Shims }

// summaryCost returns the node's CPU per minute while a client requests Summaries. It begins once a Summary
// is complete, and fails if a later one is not.
func (n StaticNode) summaryCost(ctx context.Context, load Load) (NodeCPU, error) {
	n.Say("waiting for a complete Summary")
	if err := n.awaitSummary(ctx, load); err != nil {
		return NodeCPU{}, err
	}
	shims, err := procfs.FindShims(n.Socket)
	if err != nil {
		return NodeCPU{}, err
	}
	if len(shims) != load.Pods {
		return NodeCPU{}, fmt.Errorf("found %d shims for %d pods", len(shims), load.Pods)
	}

	n.Say("%d Summaries", load.Summaries)
	before, err := n.cpu(shims)
	if err != nil {
		return NodeCPU{}, err
	}
	began := time.Now()
	for i := range load.Summaries {
		if err := n.checkSummary(ctx, load); err != nil {
			return NodeCPU{}, err
		}
		if !retry.Sleep(ctx, time.Until(began.Add(time.Duration(i+1)*summaryPeriod))) {
			return NodeCPU{}, ctx.Err()
		}
	}
	minutes := time.Since(began).Minutes()
	after, err := n.cpu(shims)
	perMinute := func(used time.Duration) time.Duration { return time.Duration(float64(used) / minutes) }
	return NodeCPU{perMinute(after.Agent - before.Agent), perMinute(after.Runtime - before.Runtime), perMinute(after.Shims - before.Shims)}, err
}

// awaitSummary returns one period after the first complete Summary.
func (n StaticNode) awaitSummary(ctx context.Context, load Load) error {
	ctx, cancel := context.WithTimeout(ctx, volumesTimeout)
	defer cancel()
	for {
		err := n.checkSummary(ctx, load)
		if !retry.Sleep(ctx, summaryPeriod) {
			return fmt.Errorf("wait for a complete Summary: %w", errors.Join(ctx.Err(), err))
		}
		if err == nil {
			return nil
		}
	}
}

// checkSummary requests a Summary, and returns an error unless it has the usage of all containers and files.
func (n StaticNode) checkSummary(ctx context.Context, load Load) error {
	data, err := n.get(ctx, "stats/summary")
	if err != nil {
		return err
	}
	var summary statsapi.Summary
	if err := json.Unmarshal(data, &summary); err != nil {
		return fmt.Errorf("decode the Summary: %w", err)
	}

	var containers, files int
	for _, pod := range summary.Pods {
		for _, c := range pod.Containers {
			if c.CPU != nil && c.Memory != nil {
				containers++
			}
		}
		for _, volume := range pod.VolumeStats {
			files += int(ptr.Deref(volume.InodesUsed, 0))
		}
	}
	if containers < load.Pods || files < load.Files {
		return fmt.Errorf("the Summary has %d of %d containers, and %d of %d files", containers, load.Pods, files, load.Files)
	}
	return nil
}

// cpu returns the cumulative CPU time of the node's processes.
func (n StaticNode) cpu(shims []int) (NodeCPU, error) {
	used, err := n.used()
	if err != nil {
		return NodeCPU{}, err
	}
	c := NodeCPU{Agent: used.Agent, Runtime: used.Runtime}
	for _, pid := range shims {
		shim, err := procfs.ReadUsage(pid)
		if err != nil {
			return NodeCPU{}, err
		}
		c.Shims += shim.CPU
	}
	return c, nil
}
