package runtimehost

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

// DefaultGrace is the grace period of a container whose own grace period cannot be read.
const DefaultGrace = 30 * time.Second

// A task is containerd's term for a sandbox or container that has processes. The fields are read from
// the task's OCI bundle directory, so they are available without containerd.
type task struct {
	id      string
	pod     string // NAMESPACE/NAME
	podUID  types.UID
	sandbox bool
	pid     int // the PID of its first process
}

// tasks returns the tasks of pods. It skips bundles that it cannot read.
func (c Config) tasks() ([]task, error) {
	ids, err := names(c.bundle(criNamespace, ""))
	var tasks []task
	for _, id := range ids {
		if t, err := c.task(id); err == nil {
			tasks = append(tasks, t)
		}
	}
	return tasks, err
}

// task reads a task from its bundle.
func (c Config) task(id string) (task, error) {
	data, err := os.ReadFile(filepath.Join(c.bundle(criNamespace, id), "config.json"))
	if err != nil {
		return task{}, err
	}
	var spec struct{ Annotations map[string]string }
	if err := json.Unmarshal(data, &spec); err != nil {
		return task{}, err
	}

	const prefix = "io.kubernetes.cri."
	return task{
		id:      id,
		pod:     spec.Annotations[prefix+"sandbox-namespace"] + "/" + spec.Annotations[prefix+"sandbox-name"],
		podUID:  types.UID(spec.Annotations[prefix+"sandbox-uid"]),
		sandbox: spec.Annotations[prefix+"container-type"] == "sandbox",
		pid:     c.initPID(id),
	}, nil
}

// stop does what a container's shim would: it sends the stop signal, and waits until the container
// exits or its grace period expires.
func (t task) stop(ctx context.Context, cri runtimeapi.RuntimeServiceClient, shimPID int) {
	signal, grace := stopSettings(ctx, cri, t.id)
	p, err := daemon.Open(t.pid)
	if err != nil {
		return // it has exited
	}
	defer p.Close()
	if stat, _ := statOf(t.pid); stat.parent != shimPID {
		return // the PID has been reused
	}

	if err := p.Signal(signal); err != nil {
		return // containerd kills the container after the death of its shim
	}
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	for !isExiting(t.pid) {
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
}

// stopSettings returns a container's stop signal and grace period, or the defaults if containerd does
// not respond. It does not need the container's shim.
func stopSettings(ctx context.Context, cri runtimeapi.RuntimeServiceClient, id string) (syscall.Signal, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, hungTimeout)
	defer cancel()
	resp, _ := cri.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id})
	grace := DefaultGrace
	if seconds, err := strconv.ParseUint(resp.GetStatus().GetAnnotations()["io.kubernetes.pod.terminationGracePeriod"], 10, 32); err == nil {
		grace = time.Duration(seconds) * time.Second
	}
	return signalOf(resp.GetStatus().GetStopSignal()), grace
}

// signalOf converts a CRI signal. The default is SIGTERM.
func signalOf(s runtimeapi.Signal) syscall.Signal {
	const sigrtmin = 34 // glibc's value, which containerd uses
	if s >= runtimeapi.Signal_SIGNAL_SIGRTMIN && s <= runtimeapi.Signal_SIGNAL_SIGRTMAX {
		return syscall.Signal(sigrtmin + s - runtimeapi.Signal_SIGNAL_SIGRTMIN)
	}
	aliases := strings.NewReplacer("SIGNAL_", "", "SIGCLD", "SIGCHLD", "SIGIOT", "SIGABRT", "SIGPOLL", "SIGIO")
	return cmp.Or(unix.SignalNum(aliases.Replace(s.String())), syscall.SIGTERM)
}
