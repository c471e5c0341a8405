package standalone

import (
	"context"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// imageUsersTimeout bounds the query of the API, for which an eviction may be waiting.
const imageUsersTimeout = 10 * time.Second

// newPinner creates the Pinner, and connects it to admission and to the garbage collection of images.
// runtime is nil if it is external.
func newPinner(env *environment, api *apiServer, runtime *privateRuntime, k *kubelet.Kubelet) *pinning.Pinner {
	cfg := pinning.Config{
		Enabled: env.cfg.PinsImages(),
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

// imageUsers gives garbage collection the same view as "holdfast image ls".
func (n *node) imageUsers(ctx context.Context) (hasUser func(refs []string) bool, err error) {
	if !n.isReady() || n.sources.apps.Incomplete() {
		return nil, imagegc.ErrNotSynced
	}
	ctx, cancel := context.WithTimeout(ctx, imageUsersTimeout)
	defer cancel()
	objects, err := workloads.List(ctx, n.api.admin, n.api.Cached)
	if err != nil {
		return nil, err
	}
	apps := n.sources.apps.Applications()
	return func(refs []string) bool { return len(workloads.UsersOfImage(refs, objects, apps)) > 0 }, nil
}
