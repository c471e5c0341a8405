package nodeconfig

import (
	"log/slog"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// RuntimeHost returns the basic configuration of an instance's private containerd. Until RuntimeDir
// is set, it suffices to stop and remove the runtime but not to run it.
func RuntimeHost(in *instance.Instance, log *slog.Logger, progress func(string)) runtimehost.Config {
	return runtimehost.Config{
		RootDir: in.Root, RunDir: in.Run(), InstanceID: in.ID,
		Bridge: in.Bridge(), Subnet: in.Subnet, SubnetIPv6: in.SubnetIPv6, CgroupParent: in.CgroupParent(),
		Progress: progress, Log: log,
	}
}
