package standalone

import (
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// newPinner creates the Pinner, and connects it to admission and to the garbage collection of images.
// runtime is nil if it is external.
func newPinner(env *environment, api *apiServer, runtime *privateRuntime, k *kubelet.Kubelet) *pinning.Pinner {
	cfg := pinning.Config{
		Enabled: env.pinsImages(),
		BuiltIn: []string{runtimehost.PauseImage, runtimehost.DemoImage},
		Kubelet: k,
		Pods:    api.admin.CoreV1(),
		Log:     env.logger("images"),
	}
	if runtime != nil {
		cfg.LookUp = runtime.LookUpTag
	}
	pins := pinning.New(cfg)
	api.ConnectPodAnnotator(pins.Admit)
	k.RetainImages(pins.Retained)
	return pins
}
