package kubelet

import (
	"context"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// cgroupDriver asks the runtime who makes cgroups. As upstream has it, its answer
// counts, and the configuration only for a runtime that does not say.
func (k *Kubelet) cgroupDriver(ctx context.Context) (podcgroup.Driver, error) {
	if k.cfg.CgroupDriver == "" {
		return podcgroup.Driver{}, nil
	}
	version, err := k.runtime.Version(ctx)
	if err != nil {
		return podcgroup.Driver{}, err
	}
	driver := podcgroup.Driver{Runtime: version.GetRuntimeName(), Systemd: k.cfg.CgroupDriver == "systemd"}
	own, known, err := k.runtime.CgroupDriver(ctx)
	if known {
		driver.Systemd = own == runtimeapi.CgroupDriver_SYSTEMD
	}
	return driver, err
}
