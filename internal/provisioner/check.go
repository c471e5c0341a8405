package provisioner

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/discoverer"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/populator"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/ledger"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Check predicts what a provisioner with cfg would do with each existing PV of its node at the PV's
// release, and returns warnings about the installation. It takes no locks and writes neither to
// the API nor to any disk, so it can run beside another provisioner. cfg.Settings is required.
func Check(ctx context.Context, cfg Config) (forecasts []lifecycle.Forecast, warnings []string, err error) {
	cfg = cfg.withDefaults()
	cache := volumecache.New()
	records := ledger.New(cfg.StateDir)
	pvPopulator := populator.New(populator.Config{Client: cfg.Client, NodeName: cfg.NodeName, Cache: cache, Log: cfg.Log})
	if err := pvPopulator.Once(ctx); err != nil {
		return nil, nil, err
	}

	if err := records.Load(); err != nil {
		return nil, nil, fmt.Errorf("read the state directory: %w", err)
	}
	disks := diskprobe.NewWithConfig(diskprobe.Config{PodsDir: cfg.PodsDir})
	discoverer.New(discoverer.Config{
		Cache:     cache,
		Inventory: disks,
		Settings:  func() *settings.Settings { return cfg.Settings },
		Acquire:   records.Load,
		Reserved:  ledger.Subdir,
		Watch:     func(discoverer.Interest) {},
		Warn:      func(_, message string) { warnings = append(warnings, message) },
	}).Scan(ctx)
	if warning := reconciler.PodsWarning(disks); warning != "" {
		warnings = append(warnings, warning)
	}
	forecasts = reconciler.New(reconciler.Config{Cache: cache, Inventory: disks, Ledger: records}).Forecast(ctx)
	return forecasts, warnings, ctx.Err()
}
