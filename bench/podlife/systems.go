package podlife

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	dataVolume = "data"
	// Upstream's kubelet lists containers every second, and cleans up after pods every two.
	relistPeriod, housekeepingPeriod = time.Second, 2 * time.Second
	// minPause lets a kubelet finish the work of one sample before the next begins.
	minPause = 100 * time.Millisecond
)

// A Load is the size of the measurement of a kubelet's three systems.
type Load struct {
	// Pods is the number of static pods. The files of Edits pods are edited. Each other pod has a share of
	// Files in an emptyDir, and its container is killed once.
	Pods, Edits, Files int
	// Summaries is the number of Summaries during which the CPU is measured.
	Summaries int
}

// A StaticNode is a node whose pods come from files. It needs Pods and Runtime.
type StaticNode struct {
	Node
	// Manifests is the agent's staticPodPath.
	Manifests string
	// Socket is the path of the runtime's socket, and CRI a client of it.
	Socket string
	CRI    runtimeapi.RuntimeServiceClient
}

// Systems holds the results of MeasureSystems.
type Systems struct {
	Edit    Series  // a file is replaced → the runtime has started the new container
	Exit    Series  // a container's process is killed → the API reports the exit
	Stopped Series  // the part of Exit until the runtime reports the exit
	Summary NodeCPU // per minute, while a client requests Summaries
}

// MeasureSystems measures the pod configuration, the resource analyzer and the status cache of a node
// without pods. It leaves the pods running.
func MeasureSystems(ctx context.Context, n StaticNode, load Load) (*Systems, error) {
	if load.Edits < 1 || load.Pods <= load.Edits || load.Summaries < 1 {
		return nil, errors.New("the load needs an edit, a Summary, and more pods than edits")
	}
	n.Node = n.withDefaults()
	names := crowd("static", load.Pods)
	edited, others := names[:load.Edits], names[load.Edits:]
	n.Say("%d static pods", load.Pods)
	if err := n.startStatic(ctx, names); err != nil {
		return nil, err
	}
	n.Say("%d files", load.Files)
	if err := n.fillVolumes(ctx, others, load.Files); err != nil {
		return nil, err
	}

	var s Systems
	var err error
	n.Say("%d edits", len(edited))
	if s.Edit, err = n.edits(ctx, edited); err != nil {
		return nil, err
	}
	if s.Summary, err = n.summaryCost(ctx, load); err != nil {
		return nil, err
	}
	// The exits are last, because their dead containers would add to the cost of every later list.
	n.Say("%d exits", len(others))
	if s.Exit, s.Stopped, err = n.exits(ctx, others); err != nil {
		return nil, err
	}
	return &s, nil
}

// podName returns the name that a static pod has in the runtime and in the API.
func (n StaticNode) podName(name string) string { return name + "-" + n.Name }

func (n StaticNode) startStatic(ctx context.Context, names []string) error {
	w, err := follow(ctx, n.Client)
	if err != nil {
		return err
	}
	defer func() { w.Stop() }() // whichever watch is open by then
	var mirrors []string
	for _, name := range names {
		if err := n.writeManifest(name, "first"); err != nil {
			return err
		}
		mirrors = append(mirrors, n.podName(name))
	}
	_, err = w.await(ctx, mirrors, "Running")
	return err
}

// writeManifest replaces a pod's file atomically. The container has value in its environment.
func (n StaticNode) writeManifest(name, value string) error {
	pod := n.pod(name)
	pod.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	pod.Spec.NodeName = ""
	pod.Spec.Volumes = []v1.Volume{{Name: dataVolume, VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}}}
	pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: dataVolume, MountPath: "/data"}}
	pod.Spec.Containers[0].Env = []v1.EnvVar{{Name: "VERSION", Value: value}}
	data, err := json.Marshal(pod)
	if err != nil {
		return err
	}

	temporary := filepath.Join(filepath.Dir(n.Manifests), name+".json")
	if err := os.WriteFile(temporary, append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, filepath.Join(n.Manifests, name+".json"))
}

// container returns the running container of a static pod.
func (n StaticNode) container(ctx context.Context, name string) (*runtimeapi.Container, error) {
	list, err := n.CRI.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{
		State:         &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING},
		LabelSelector: map[string]string{runtimelabels.PodName: n.podName(name)},
	}})
	if err != nil {
		return nil, err
	}
	if count := len(list.GetContainers()); count != 1 {
		return nil, fmt.Errorf("pod %s has %d running containers, want 1", name, count)
	}
	return list.GetContainers()[0], nil
}

// fillVolumes spreads at least total empty files over the pods' volumes.
func (n StaticNode) fillVolumes(ctx context.Context, names []string, total int) error {
	const filesPerDir = 100
	for _, name := range names {
		c, err := n.container(ctx, name)
		if err != nil {
			return err
		}
		volume := filepath.Join(n.Pods, c.GetLabels()[runtimelabels.PodUID], "volumes/kubernetes.io~empty-dir", dataVolume)
		for i := range (total + len(names) - 1) / len(names) {
			dir := filepath.Join(volume, strconv.Itoa(i/filesPerDir))
			if i%filesPerDir == 0 {
				if err := os.Mkdir(dir, 0o755); err != nil {
					return err
				}
			}
			if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o644); err != nil {
				return err
			}
		}
	}
	return nil
}

// edits changes the file of one pod after the other.
func (n StaticNode) edits(ctx context.Context, names []string) (took Series, _ error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(names))*waitTimeout)
	defer cancel()
	events, err := n.CRI.GetContainerEvents(ctx, &runtimeapi.GetEventsRequest{})
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		if !retry.Sleep(ctx, pause(i, housekeepingPeriod)) {
			return nil, ctx.Err()
		}
		began := time.Now()
		if err := n.writeManifest(name, "second"); err != nil {
			return nil, err
		}
		started, err := awaitEvent(events, runtimeapi.ContainerEventType_CONTAINER_STARTED_EVENT, n.podName(name), began)
		if err != nil {
			return nil, err
		}
		took = append(took, started.Sub(began))
	}
	return took, nil
}

// exits kills the container of one pod after the other. Each is restarted before the next is killed.
func (n StaticNode) exits(ctx context.Context, names []string) (took, stopped Series, _ error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(names))*waitTimeout)
	defer cancel()
	events, err := n.CRI.GetContainerEvents(ctx, &runtimeapi.GetEventsRequest{})
	if err != nil {
		return nil, nil, err
	}
	w, err := follow(ctx, n.Client)
	if err != nil {
		return nil, nil, err
	}
	defer func() { w.Stop() }() // whichever watch is open by then

	for i, name := range names {
		pod := n.podName(name)
		if state := w.states[pod]; state != "Running" {
			return nil, nil, fmt.Errorf("pod %s is %s before its container is killed", pod, state)
		}
		pid, err := n.process(ctx, name)
		if err != nil {
			return nil, nil, err
		}
		if !retry.Sleep(ctx, pause(i, relistPeriod)) {
			return nil, nil, ctx.Err()
		}

		began := time.Now()
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			return nil, nil, fmt.Errorf("kill process %d of pod %s: %w", pid, pod, err)
		}
		reported, err := w.await(ctx, []string{pod}, exited)
		if err != nil {
			return nil, nil, err
		}
		took = append(took, reported.Sub(began))
		at, err := awaitEvent(events, runtimeapi.ContainerEventType_CONTAINER_STOPPED_EVENT, pod, began)
		if err != nil {
			return nil, nil, err
		}
		stopped = append(stopped, at.Sub(began))
		if _, err := awaitEvent(events, runtimeapi.ContainerEventType_CONTAINER_STARTED_EVENT, pod, began); err != nil {
			return nil, nil, err
		}
	}
	return took, stopped, nil
}

// process returns the process of a static pod's container.
func (n StaticNode) process(ctx context.Context, name string) (int, error) {
	c, err := n.container(ctx, name)
	if err != nil {
		return 0, err
	}
	status, err := n.CRI.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId(), Verbose: true})
	if err != nil {
		return 0, err
	}
	var info struct{ PID int }
	if err := json.Unmarshal([]byte(status.GetInfo()["info"]), &info); err != nil {
		return 0, fmt.Errorf("decode the status of pod %s: %w", name, err)
	}
	if info.PID <= 0 {
		return 0, fmt.Errorf("the runtime reports no process for pod %s", name)
	}
	return info.PID, nil
}

// awaitEvent returns the time of the first event of a kind that a container of a pod has after since.
func awaitEvent(events runtimeapi.RuntimeService_GetContainerEventsClient, kind runtimeapi.ContainerEventType, pod string, since time.Time) (time.Time, error) {
	for {
		e, err := events.Recv()
		if err != nil {
			return time.Time{}, fmt.Errorf("wait for %s of pod %s: %w", kind, pod, err)
		}
		sandbox, at := e.GetPodSandboxStatus(), time.Unix(0, e.GetCreatedAt())
		isOfContainer := sandbox.GetMetadata().GetName() == pod && e.GetContainerId() != sandbox.GetId()
		if isOfContainer && e.GetContainerEventType() == kind && at.After(since) {
			return at, nil
		}
	}
}

// pause returns the delay before sample i. Multiples of the golden ratio spread the samples evenly over the
// period of a kubelet that polls. Otherwise each would begin just after the poll that ended the last.
func pause(i int, period time.Duration) time.Duration {
	_, fraction := math.Modf(float64(i+1) * math.Phi)
	return minPause + time.Duration(fraction*float64(period))
}

// SystemRows returns the kubelet's rows in the table of the five systems. evented is upstream's kubelet with the
// feature gate EventedPLEG.
func SystemRows(load Load, ours, upstream, evented *Systems) []page.Row {
	quantile := func(q float64, ours, upstream Series) page.Value {
		return page.Value{Unit: "ms", Holdfast: 1000 * ours.Quantile(q).Seconds(), Reference: 1000 * upstream.Quantile(q).Seconds()}
	}
	exit := func(q float64) page.Value {
		v := quantile(q, ours.Exit, upstream.Exit)
		v.Alternative = 1000 * evented.Exit.Quantile(q).Seconds()
		return v
	}
	return []page.Row{{
		System: page.PodConfiguration, Measure: "edited file → the new container runs, p50",
		Setting: fmt.Sprintf("%d static pods", load.Pods),
		Values:  []page.Value{quantile(0.5, ours.Edit, upstream.Edit)},
	}, {
		System: page.StatusCache, Measure: "container's exit → its status in the API, p50 / p99",
		Setting: fmt.Sprintf("%d pods", load.Pods), Alternative: "`EventedPLEG`",
		Values: []page.Value{exit(0.5), exit(0.99)},
	}, {
		System: page.ResourceAnalyzer, Measure: fmt.Sprintf("CPU of kubelet and runtime per minute, with a Summary every %.0f s", summaryPeriod.Seconds()),
		Setting: fmt.Sprintf("%d pods, %d files", load.Pods, load.Files),
		Values:  []page.Value{{Unit: "s", Holdfast: ours.Summary.total().Seconds(), Reference: upstream.Summary.total().Seconds()}},
	}}
}

// SystemsTable formats the results as Markdown, in more detail than SystemRows.
func SystemsTable(ours, upstream *Systems) string {
	t := newTable(ours, upstream)
	for _, q := range []float64{0.5, 1} {
		t.ms(fmt.Sprintf("edited file → the new container runs, p%.0f", 100*q), func(s *Systems) time.Duration { return s.Edit.Quantile(q) })
	}
	for _, q := range []float64{0.5, 0.9, 0.99} {
		t.ms(fmt.Sprintf("container's exit → its status in the API, p%.0f", 100*q), func(s *Systems) time.Duration { return s.Exit.Quantile(q) })
	}
	t.ms("container's exit → the runtime's event, p50", func(s *Systems) time.Duration { return s.Stopped.Quantile(0.5) })
	t.ms("CPU per minute with Summaries", func(s *Systems) time.Duration { return s.Summary.total() })
	t.ms("of the kubelet", func(s *Systems) time.Duration { return s.Summary.Agent })
	t.ms("of containerd", func(s *Systems) time.Duration { return s.Summary.Runtime })
	t.ms("of the shims", func(s *Systems) time.Duration { return s.Summary.Shims })
	return t.String()
}
