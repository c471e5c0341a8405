package cri

import (
	"context"
	"encoding/json"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// UsedImages returns the IDs and names of the images of all containers, running or not. The result
// may contain duplicates.
func (r *Runtime) UsedImages(ctx context.Context) ([]string, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	list, err := r.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", translate(err))
	}
	var used []string
	for _, c := range list.GetContainers() {
		// Runtimes differ in which of these is the image's ID.
		for _, ref := range []string{c.GetImageId(), c.GetImageRef(), c.GetImage().GetImage(), c.GetImage().GetUserSpecifiedImage()} {
			if ref != "" {
				used = append(used, ref)
			}
		}
	}
	return used, nil
}

// SandboxImage returns the name of the runtime's sandbox image, or "" if the runtime does not
// report it. containerd 1.x reports it only in its configuration; later versions pin the image.
func (r *Runtime) SandboxImage(ctx context.Context) (string, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.Status(ctx, &runtimeapi.StatusRequest{Verbose: true})
	if err != nil {
		return "", fmt.Errorf("get runtime configuration: %w", translate(err))
	}
	return sandboxImage(got.GetInfo()["config"]), nil
}

// sandboxImage extracts the image from containerd's verbose status. Other runtimes may use any
// format.
func sandboxImage(config string) string {
	var c struct {
		SandboxImage string `json:"sandboxImage"`
	}
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return ""
	}
	return c.SandboxImage
}
