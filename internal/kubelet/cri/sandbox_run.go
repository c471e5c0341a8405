package cri

import (
	"context"
	"fmt"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// noPauseImage is the hint for an external runtime that cannot pull its pause image.
const noPauseImage = "without a registry, set sandbox_image in the runtime's configuration to holdfast.local/pause:1, " +
	"restart the runtime, and import that image: holdfast image export pause | ctr --namespace k8s.io images import -"

// noHandler is the hint for a RuntimeClass whose handler the runtime lacks.
const noHandler = "the RuntimeClass names a handler that this node's runtime lacks; available handlers are listed in the Node's status.runtimeHandlers, " +
	"and runtimeHandlers in the node's configuration file adds more to the private containerd"

// RunSandbox creates and starts a sandbox and returns its ID. An empty handler selects the
// runtime's default. The timeout is doubled, because the call sets up the network. Cancellation of
// ctx takes effect only after cancelDelay.
func (r *Runtime) RunSandbox(ctx context.Context, config *runtimeapi.PodSandboxConfig, handler string) (id string, err error) {
	ctx, cancel := withDelayedCancel(ctx, 2*r.timeout)
	defer cancel()
	got, err := r.runtime.RunPodSandbox(ctx, &runtimeapi.RunPodSandboxRequest{Config: config, RuntimeHandler: handler})
	if err != nil {
		err = translate(err)
		switch msg := err.Error(); { // containerd's messages
		case strings.Contains(msg, "get sandbox image"):
			err = fmt.Errorf("%w (%s)", err, noPauseImage)
		case strings.Contains(msg, "no runtime for"):
			err = fmt.Errorf("%w (%s)", err, noHandler)
		}
		return "", fmt.Errorf("run sandbox of pod %s/%s: %w", config.GetMetadata().GetNamespace(), config.GetMetadata().GetName(), err)
	}
	return got.GetPodSandboxId(), nil
}
