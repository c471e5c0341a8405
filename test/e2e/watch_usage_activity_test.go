//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// TestDiskIOAndThrottling finds the pod that writes and the pod that is throttled, also after a restart.
func TestDiskIOAndThrottling(t *testing.T) {
	t.Parallel()
	const written = 64 << 20
	n := startNode(t)
	n.importBusybox()
	n.write("quiet.yaml", demoPod("quiet", "sleep, forever", ""))
	n.write("spinner.yaml", demoPod("spinner", "burn, cpu", "    resources: {limits: {cpu: 20m}}\n"))
	n.busyboxPod("writer", "dd if=/dev/zero of=/file bs=1M count=64; exec sleep 9999", "", "")

	// first returns the history of the workload that sorts first.
	first := func(order, want string) (*v1alpha1.History, error) {
		out, err := n.queryJSON("top", "pods", "--by", "workload", "--window", "1d", "--sort-by", order, "-o", "json")
		if err != nil {
			return nil, err
		}
		var totals []top.Total
		if err := json.Unmarshal([]byte(out), &totals); err != nil {
			return nil, err
		}
		if len(totals) != 3 || totals[0].Workload.Name != want || totals[0].History == nil {
			return nil, fmt.Errorf("want three workloads, with %s first by %s", want, order)
		}
		return totals[0].History, nil
	}
	check := func() error {
		writer, err := first("written", "writer")
		if err != nil {
			return err
		}
		// The history has whole seconds, so a total is near the truth rather than equal to it.
		if s := writer.DiskWritten; s == nil || s.Total() < written*3/4 || s.Total() > written*5/4 {
			return fmt.Errorf("the writer's history is %+v, want %d bytes", s, written)
		}
		if writer.Throttled != nil {
			return fmt.Errorf("a pod without a CPU limit is throttled: %+v", writer.Throttled)
		}
		spinner, err := first("throttled", "spinner-edge-1")
		if err != nil {
			return err
		}
		if s := spinner.Throttled; s == nil || s.Peak == 0 {
			return fmt.Errorf("the spinner's history is %+v", s)
		}
		return nil
	}
	n.eventually("the history has the writes and the throttling", check)
	n.awaitOutput("top pods", "WRITTEN/S", "THROTTLED")

	n.holdfast("down")
	n.up()
	n.eventually("the history outlives a restart", check)
}
