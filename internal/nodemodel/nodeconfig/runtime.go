package nodeconfig

import (
	"errors"
	"log/slog"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
)

// RuntimeHost returns the basic configuration of an instance's private containerd. Until RuntimeDir
// is set, it suffices to stop and remove the runtime but not to run it.
func RuntimeHost(in *instance.Instance, log *slog.Logger, progress func(string)) runtimehost.Config {
	return runtimehost.Config{
		StreamingTLS: true,
		RootDir:      in.Root, RunDir: in.Run(), InstanceID: in.ID,
		Bridge: in.Bridge(), Subnet: in.Subnet, SubnetIPv6: in.SubnetIPv6, CgroupParent: in.CgroupParent(),
		Progress: progress, Log: log,
	}
}

// HostPaths returns the directories of an instance that the kubelet's standard paths, such as
// /var/log/pods, lead to.
func HostPaths(in *instance.Instance) hostpaths.Config {
	return hostpaths.Config{KubeletDir: in.KubeletDir(), LogDir: in.Path("logs")}
}

// checkRuntime validates the settings that depend on whether the runtime is external.
func (c Config) checkRuntime() error {
	errs := []error{runtimehost.CheckHandlers("runtimeHandlers", c.RuntimeHandlers)}
	if c.PodsPerShim != nil && *c.PodsPerShim < 1 {
		errs = append(errs, fielderror.Errorf("podsPerShim", "%d is too small: want 1, for no sharing, or more", *c.PodsPerShim))
	}
	if c.ContainerRuntimeEndpoint == "" {
		if c.Kubelet.CgroupDriver == "systemd" {
			errs = append(errs, fielderror.Errorf("kubelet.cgroupDriver", `"systemd" is not supported by the private containerd: remove the field, or set containerRuntimeEndpoint`))
		}
		return errors.Join(errs...)
	}
	errOnlyPrivate := func(field string) error {
		return fielderror.Errorf(field, "applies only to the private containerd; configure the runtime at %s directly", c.ContainerRuntimeEndpoint)
	}
	if len(c.RuntimeHandlers) > 0 {
		errs = append(errs, errOnlyPrivate("runtimeHandlers"))
	}
	if c.PodsPerShim != nil {
		errs = append(errs, errOnlyPrivate("podsPerShim"))
	}
	return errors.Join(errs...)
}
