package kubelet

import (
	"log/slog"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
)

func TestCgroupDriver(t *testing.T) {
	for name, test := range map[string]struct {
		reported    *runtimeapi.CgroupDriver
		configured  string
		wantSystemd bool
	}{
		"the runtime says cgroupfs": {new(runtimeapi.CgroupDriver_CGROUPFS), "systemd", false},
		"the runtime says systemd":  {new(runtimeapi.CgroupDriver_SYSTEMD), "cgroupfs", true},
		"an old runtime, cgroupfs":  {nil, "cgroupfs", false},
		"an old runtime, systemd":   {nil, "systemd", true},
	} {
		t.Run(name, func(t *testing.T) {
			runtime := crifake.Start(t)
			if test.reported != nil {
				runtime.SetCgroupDriver(*test.reported)
			}
			g := &runtimeGroup{client: cri.New(runtime.Conn(), cri.Config{Log: slog.New(slog.DiscardHandler)})}
			if got, err := g.cgroupDriver(t.Context(), test.configured); err != nil || got.Systemd != test.wantSystemd {
				t.Errorf("got %+v, %v, want Systemd %v", got, err, test.wantSystemd)
			}
		})
	}
}
