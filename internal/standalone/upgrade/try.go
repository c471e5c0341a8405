package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// Try returns an error if this binary or its runtime can be foreseen to fail at the unit's next start.
// It changes nothing, so the node may be running.
func Try(ctx context.Context, unit systemdunit.Unit) error {
	cfg, err := nextSettings(ctx, unit)
	if err != nil {
		return fmt.Errorf("the settings of %s: %w", unit, err)
	}
	// Without a readable node there is nothing to check, and the start reports a damaged one.
	if in, err := instance.Open(cmp.Or(cfg.RootDir, DefaultState.read("root"))); err == nil {
		if err := CheckCharts(in); err != nil {
			return err
		}
	}
	if cfg.ContainerRuntimeEndpoint != "" {
		return nil
	}
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return err
	}
	return runtimehost.Try(ctx, dir, cfg.RuntimeHandlers)
}

// nextSettings returns the settings of the unit's next start, once the host has been checked for them.
// It returns the zero Config if the unit's command does not reveal them.
func nextSettings(ctx context.Context, unit systemdunit.Unit) (nodeconfig.Config, error) {
	next, err := upflags.OfUnit(ctx, unit)
	if errors.Is(err, upflags.ErrOtherCommand) {
		return nodeconfig.Config{}, nil
	}
	if err != nil {
		return nodeconfig.Config{}, err
	}
	cfg, err := next.Resolve(unit, io.Discard)
	if err != nil {
		return cfg, err
	}
	return cfg, doctor.Preflight(inspect.HostConfig(cfg))
}
