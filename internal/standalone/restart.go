package standalone

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/serving"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

// CheckRestart returns the errors with which an agent for cfg would fail to replace the running agent.
// last is the running agent's saved configuration, and cfg must have its defaults. CheckRestart changes
// nothing, so it cannot find every error of a start.
func CheckRestart(ctx context.Context, in *instance.Instance, last, cfg nodeconfig.Config) error {
	if err := upgrade.CheckCharts(in); err != nil {
		return err
	}
	if last.APIPort == nil || last.KubeletPort == nil {
		return nil // the first start is still in progress
	}
	if cfg.ContainerRuntimeEndpoint != last.ContainerRuntimeEndpoint {
		return fmt.Errorf(`containerRuntimeEndpoint changes from %q to %q, and the pods would remain on the old runtime: repeat the setting, or run "holdfast down" first`,
			last.ContainerRuntimeEndpoint, cfg.ContainerRuntimeEndpoint)
	}

	// The checks are independent, and the user should learn of both errors at once.
	errPorts := serving.CheckNewPorts(ctx, last, cfg)
	errRanges := network.CheckRanges(ctx, *in, cfg)
	return errors.Join(errPorts, errRanges)
}
