package cri

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Inspect returns the runtime's full status of one pod. For an unknown pod it returns a status with
// only the UID, and no error. Objects that are removed during the inspection are omitted.
func (r *Runtime) Inspect(ctx context.Context, uid types.UID) (*observed.Status, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got := &observed.Status{UID: uid, Time: time.Now()}
	if err := r.inspectSandboxes(ctx, got); err != nil {
		return nil, fmt.Errorf("inspect pod %s: %w", uid, err)
	}
	if err := r.inspectContainers(ctx, got); err != nil {
		return nil, fmt.Errorf("inspect pod %s: %w", uid, err)
	}
	got.IPs = podIPs(got.ReadySandbox())
	if len(got.Containers) > 0 {
		var err error
		got.Runtime, err = r.runtimeName(ctx)
		if err != nil {
			return nil, fmt.Errorf("inspect pod %s: %w", uid, err)
		}
	}
	return got, nil
}

func (r *Runtime) inspectSandboxes(ctx context.Context, to *observed.Status) error {
	list, err := r.runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{
		Filter: &runtimeapi.PodSandboxFilter{LabelSelector: podSelector(to.UID)},
	})
	if err != nil {
		return fmt.Errorf("list sandboxes: %w", translate(err))
	}

	for _, s := range list.GetItems() {
		got, err := r.runtime.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: s.GetId()})
		err = translate(err)
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return fmt.Errorf("inspect sandbox %q: %w", s.GetId(), err)
		}
		to.Sandboxes = append(to.Sandboxes, got.GetStatus())
		to.Name = cmp.Or(to.Name, s.GetLabels()[runtimelabels.PodName])
		to.Namespace = cmp.Or(to.Namespace, s.GetLabels()[runtimelabels.PodNamespace])
	}

	slices.SortFunc(to.Sandboxes, func(a, b *runtimeapi.PodSandboxStatus) int {
		return newestFirst(a.GetMetadata().GetAttempt(), b.GetMetadata().GetAttempt(), timeOf(a.GetCreatedAt()), timeOf(b.GetCreatedAt()))
	})
	return nil
}

func (r *Runtime) inspectContainers(ctx context.Context, to *observed.Status) error {
	list, err := r.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{
		Filter: &runtimeapi.ContainerFilter{LabelSelector: podSelector(to.UID)},
	})
	if err != nil {
		return fmt.Errorf("list containers: %w", translate(err))
	}

	for _, c := range list.GetContainers() {
		got, err := r.runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId()})
		err = translate(err)
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return fmt.Errorf("inspect container %q: %w", c.GetId(), err)
		}
		status := r.containerStatus(ctx, got.GetStatus())
		status.SandboxID = c.GetPodSandboxId() // ContainerStatus does not report it
		to.Containers = append(to.Containers, status)
		to.Name = cmp.Or(to.Name, c.GetLabels()[runtimelabels.PodName])
		to.Namespace = cmp.Or(to.Namespace, c.GetLabels()[runtimelabels.PodNamespace])
	}

	slices.SortFunc(to.Containers, func(a, b observed.ContainerStatus) int {
		return cmp.Or(newestFirst(a.RestartCount, b.RestartCount, a.CreatedAt, b.CreatedAt), cmp.Compare(a.Name, b.Name))
	})
	return nil
}

func (r *Runtime) containerStatus(ctx context.Context, c *runtimeapi.ContainerStatus) observed.ContainerStatus {
	annotations := c.GetAnnotations()
	hook, ports := r.preStop(c)
	return observed.ContainerStatus{
		ID:            c.GetId(),
		Name:          containerName(c.GetLabels(), c.GetMetadata()),
		State:         inspectedState(c),
		CreatedAt:     timeOf(c.GetCreatedAt()),
		StartedAt:     timeOf(c.GetStartedAt()),
		FinishedAt:    timeOf(c.GetFinishedAt()),
		ExitCode:      c.GetExitCode(),
		Reason:        c.GetReason(),
		Message:       message(ctx, c),
		Image:         cmp.Or(c.GetImage().GetUserSpecifiedImage(), c.GetImage().GetImage()),
		ImageID:       c.GetImageRef(),
		ImageRef:      c.GetImageId(),
		Hash:          annotations[runtimelabels.ContainerHash],
		RestartCount:  r.restartCount(c),
		Grace:         grace(annotations),
		LogPath:       c.GetLogPath(),
		Resources:     c.GetResources(),
		MemoryRequest: memoryRequest(annotations),
		User:          c.GetUser(),
		Mounts:        c.GetMounts(),
		StopSignal:    c.GetStopSignal(),
		PreStop:       hook,
		Ports:         ports,

		ConfigFingerprint: annotations[runtimelabels.ConfigFingerprint],
	}
}

// preStop returns the preStop hook that is stored in a container's annotations, or nil. It also returns
// the container's ports, because an HTTP hook may refer to a port by name.
func (r *Runtime) preStop(c *runtimeapi.ContainerStatus) (hook *v1.LifecycleHandler, ports []v1.ContainerPort) {
	annotation, ok := c.GetAnnotations()[runtimelabels.PreStopHandler]
	if !ok {
		return nil, nil
	}
	err := json.Unmarshal([]byte(annotation), &hook)
	if text := c.GetAnnotations()[runtimelabels.ContainerPorts]; err == nil && text != "" {
		err = json.Unmarshal([]byte(text), &ports)
	}
	if err != nil {
		r.log.Warn("cannot decode the container's recorded preStop hook", "container", c.GetId(), "err", err)
		return nil, nil
	}
	return hook, ports
}

// inspectedState returns a container's state. If the start was canceled, the runtime reports the
// container as exited although it never ran, so it counts as created. Otherwise an ephemeral
// container, or one that must not be restarted, would never run.
func inspectedState(c *runtimeapi.ContainerStatus) observed.State {
	state := containerState(c.GetState())
	neverRan := state == observed.Exited && c.GetStartedAt() == 0
	if neverRan && strings.Contains(c.GetMessage(), context.Canceled.Error()) {
		return observed.Created
	}
	return state
}

// grace returns the pod's grace period from the annotations, or nil. That is the only source once
// the pod's spec is gone.
func grace(annotations map[string]string) *time.Duration {
	seconds, err := strconv.ParseInt(annotations[runtimelabels.PodGracePeriod], 10, 32)
	if err != nil || seconds < 0 {
		return nil
	}
	return new(time.Duration(seconds) * time.Second)
}

// memoryRequest returns the memory request that the container was created with, or nil.
func memoryRequest(annotations map[string]string) *int64 {
	bytes, err := strconv.ParseInt(annotations[runtimelabels.MemoryRequest], 10, 64)
	if err != nil {
		return nil
	}
	return &bytes
}

// restartCount returns the annotated restart count, falling back to the attempt number, which the
// kubelet sets to the same value.
func (r *Runtime) restartCount(c *runtimeapi.ContainerStatus) int32 {
	attempt := int32(c.GetMetadata().GetAttempt())
	annotation, ok := c.GetAnnotations()[runtimelabels.RestartCount]
	if !ok {
		return attempt
	}
	n, err := strconv.ParseInt(annotation, 10, 32)
	if err != nil {
		r.log.Warn("container's restart count is not a number; using its attempt", "container", c.GetId(), "err", err)
		return attempt
	}
	return int32(n)
}

// podIPs returns the addresses of a sandbox, primary first. A host-network sandbox has none.
// Invalid addresses are dropped, as upstream.
func podIPs(s *runtimeapi.PodSandboxStatus) []string {
	var ips []string
	add := func(ip string) {
		if _, err := netip.ParseAddr(ip); err == nil {
			ips = append(ips, ip)
		}
	}
	add(s.GetNetwork().GetIp())
	for _, more := range s.GetNetwork().GetAdditionalIps() {
		add(more.GetIp())
	}
	return ips
}

// podSelector returns the labels that select the sandboxes and containers of a pod.
func podSelector(uid types.UID) map[string]string {
	return map[string]string{runtimelabels.PodUID: string(uid)}
}
