package standalone

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// openInstance opens or creates the instance, locks it, and settles its subnet and Service range.
// It holds the registry's lock throughout, so that the second of two concurrent starts sees the
// choices of the first.
func openInstance(ctx context.Context, cfg nodeconfig.Config) (in *instance.Instance, release func() error, err error) {
	unlock, err := instance.DefaultRegistry.Lock()
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	others, err := instance.DefaultRegistry.Others(cfg.RootDir)
	if err != nil {
		return nil, nil, err
	}
	choice := podnet.Choice{Claims: claimedRanges(others)}
	if choice.Configured, err = cfg.PodSubnet(); err != nil {
		return nil, nil, err
	}
	in, err = instance.OpenOrCreate(cfg.RootDir, func() (p netip.Prefix, err error) {
		if choice.Routes, err = podnet.UsedSubnets(""); err != nil {
			return p, err
		}
		return choice.Choose()
	})
	if err != nil {
		return nil, nil, err
	}
	if release, err = in.Lock(); err != nil {
		return nil, nil, err
	}
	if in, err = finishRestore(in); err != nil {
		return nil, nil, errors.Join(err, release())
	}
	if cfg.ContainerRuntimeEndpoint == "" {
		in, err = settleSubnet(cfg, in, choice)
	}
	if err == nil {
		err = settleServiceRange(ctx, cfg, in, others)
	}
	if err = errors.Join(err, instance.DefaultRegistry.Add(in)); err != nil {
		return nil, nil, errors.Join(err, release())
	}
	return in, release, nil
}

// settleSubnet moves an existing instance to another subnet if that is necessary and possible.
func settleSubnet(cfg nodeconfig.Config, in *instance.Instance, choice podnet.Choice) (*instance.Instance, error) {
	var err error
	if choice.Routes, err = podnet.UsedSubnets(in.Bridge()); err != nil {
		return in, err
	}
	if choice.Running, err = runtimehost.New(nodeconfig.RuntimeHost(in, cfg.Log, nil)).HasProcesses(); err != nil {
		return in, err
	}
	choice.Current = in.Subnet
	subnet, err := choice.Choose()
	if err != nil {
		return in, fmt.Errorf("choose a subnet for the pods: %w", err)
	}
	if subnet == in.Subnet {
		return in, nil
	}
	cfg.Log.Warn("pod subnet changed", "from", in.Subnet, "to", subnet)
	return in.Move(subnet)
}

// finishRestore completes any committed restore that was interrupted, and returns the resulting
// instance.
func finishRestore(in *instance.Instance) (*instance.Instance, error) {
	if err := backup.Finish(in.Root); err != nil {
		return in, err
	}
	return instance.Open(in.Root)
}
