package inspect

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// runtimeTimeout bounds the query of a stopped node's runtime.
const runtimeTimeout = 3 * time.Second

// stoppedProblem says why the node's agent is not running, and whether its pods are. external is the
// endpoint of an external runtime, or empty.
func stoppedProblem(ctx context.Context, in *instance.Instance, external string) (health.Problem, error) {
	pods, err := describePods(ctx, in, external)
	p := health.Problem{Code: health.AgentStopped, Severity: health.Error, Message: "the node is not running" + pods}
	if record, ok := lastrun.Read(in.Root); ok {
		var cause string
		p.Code, cause = describeEnd(record, in.Root)
		p.Message += ": " + cause
		if record.End != lastrun.Unrecorded {
			p.Since = record.Time
		}
	}
	return p, err
}

// describeEnd says how the last agent ended.
func describeEnd(r lastrun.Record, root string) (health.Code, string) {
	switch {
	case r.End == lastrun.Failed:
		return health.AgentFailed, "the agent failed: " + strings.ReplaceAll(strings.TrimSpace(r.Error), "\n", "; ")
	case r.End == lastrun.Down:
		return health.AgentStopped, "it was stopped with holdfast down"
	case r.Crash != "":
		return health.AgentFailed, fmt.Sprintf("the agent crashed with %q; the report is in %s", r.Crash, lastrun.CrashFile(root))
	case r.Rebooted, r.End == lastrun.Shutdown:
		return health.AgentStopped, "it was not started after the host's restart"
	case r.End == lastrun.Signal:
		return health.AgentStopped, "the agent was stopped by a signal"
	default:
		return health.AgentFailed, fmt.Sprintf("the agent (process %d) was killed; dmesg shows whether the host ran out of memory", r.PID)
	}
}

// describePods returns the clause that follows "the node is not running" and says whether the pods run.
func describePods(ctx context.Context, in *instance.Instance, external string) (string, error) {
	const none = ", and neither are its pods"
	endpoint := external
	if external == "" {
		host := runtimehost.New(nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil))
		if found, err := host.HasPods(); !found || err != nil {
			return none, err
		}
		endpoint = host.Endpoint()
	}
	running, err := countRunningPods(ctx, endpoint)
	switch {
	case err != nil && external != "":
		return "; its pods may still be running on " + external, nil
	case err != nil:
		return "; its pods are still running, but containerd does not respond", nil
	case running == 0:
		return none, nil
	default:
		return fmt.Sprintf("; its pods are still running (%d), and are not restarted if they exit", running), nil
	}
}

// countRunningPods returns the number of a runtime's pods that have a running container.
func countRunningPods(ctx context.Context, endpoint string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	// The socket is probed first, because gRPC would log a failure to connect on the user's terminal.
	probe, err := new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(endpoint, "unix://"))
	if err != nil {
		return 0, err
	}
	probe.Close()
	conn, err := cri.Dial(endpoint)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }() // it was only read
	pods, err := cri.New(conn, cri.Config{Log: slog.New(slog.DiscardHandler)}).Pods(ctx)
	running := 0
	for _, pod := range pods {
		if slices.ContainsFunc(pod.Containers, func(c observed.Container) bool { return c.State == observed.Running }) {
			running++
		}
	}
	return running, err
}
