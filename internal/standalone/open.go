package standalone

import (
	"context"
	"errors"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/backup/rootswap"
	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// openInstance opens or creates the instance, locks it, and chooses or checks its subnet and Service
// range. release unlocks the instance.
//
// The host's registry of instances is locked throughout, so that the second of two concurrent starts
// sees the choices of the first.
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

	in, err = instance.OpenOrCreate(cfg.RootDir, func() (netip.Prefix, error) { return network.FirstSubnet(cfg, others) })
	if err != nil {
		return nil, nil, err
	}
	release, err = in.Lock()
	if err != nil {
		return nil, nil, err
	}

	in, err = finishRestore(in)
	if err != nil {
		return nil, nil, errors.Join(err, release())
	}

	// The instance is registered even if its ranges are rejected. It exists on disk by now, and
	// other nodes of the host must not choose its subnet.
	in, errSettle := network.SettleRanges(ctx, cfg, in, others)
	errRegister := instance.DefaultRegistry.Add(in)
	if errSettle != nil || errRegister != nil {
		return nil, nil, errors.Join(errSettle, errRegister, release())
	}
	return in, release, nil
}

// finishRestore completes any committed restore that was interrupted, and returns the resulting
// instance.
func finishRestore(in *instance.Instance) (*instance.Instance, error) {
	if err := rootswap.Finish(in.Root); err != nil {
		return in, err
	}
	return instance.Open(in.Root)
}
