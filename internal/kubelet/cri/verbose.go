package cri

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// verboseInfo is what containerd and CRI-O have in common in the verbose status of a container, a
// sandbox or an image.
type verboseInfo struct {
	PID       int    `json:"pid"`
	Image     string `json:"image"`
	ImageSpec struct {
		Config struct{ Volumes map[string]struct{} } `json:"config"`
	} `json:"imageSpec"`
	RuntimeSpec struct {
		Process struct {
			User struct{ UID, GID int } `json:"user"`
		} `json:"process"`
		Mounts []struct {
			Source      string   `json:"source"`
			Destination string   `json:"destination"`
			Type        string   `json:"type"`
			Options     []string `json:"options"`
		} `json:"mounts"`
	} `json:"runtimeSpec"`
}

// parseVerbose returns as much as it recognizes, because CRI does not define the format.
func parseVerbose(info map[string]string) (v verboseInfo) {
	_ = json.Unmarshal([]byte(info["info"]), &v)
	return v
}

// layout returns the container's process ID and its writable bind mounts.
func (v *verboseInfo) layout() ephemeral.Layout {
	l := ephemeral.Layout{PID: v.PID}
	for _, m := range v.RuntimeSpec.Mounts {
		has := func(option string) bool { return slices.Contains(m.Options, option) }
		isBind := m.Type == "bind" || has("bind") || has("rbind")
		if isBind && !has("ro") {
			l.Binds = append(l.Binds, ephemeral.Bind{HostPath: m.Source, ContainerPath: m.Destination})
		}
	}
	return l
}

// ContainerLayout returns where a container can write. The result is empty if the container is gone
// or the runtime does not report it.
func (r *Runtime) ContainerLayout(ctx context.Context, id string) (ephemeral.Layout, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: true})
	if err := ignoreNotFound(translate(err)); err != nil {
		return ephemeral.Layout{}, fmt.Errorf("inspect container %q: %w", id, err)
	}
	info := parseVerbose(got.GetInfo())
	return info.layout(), nil
}

// ImageOfSandbox returns the image that a sandbox runs, or "" if the sandbox is gone or the runtime
// does not report one.
func (r *Runtime) ImageOfSandbox(ctx context.Context, id string) (string, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: id, Verbose: true})
	if err := ignoreNotFound(translate(err)); err != nil {
		return "", fmt.Errorf("inspect sandbox %q: %w", id, err)
	}
	return parseVerbose(got.GetInfo()).Image, nil
}
