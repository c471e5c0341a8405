package kubelet

import (
	"cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeinfo"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpoint"
)

// env contains what all groups of components (see [New]) share: the configuration, the connections to the outside, and the
// current view of the node.
type env struct {
	Config

	// noAPI means that Config.Client was nil. Client has then been replaced by one that fails every
	// request; see noapi.go.
	noAPI bool

	events       *eventRecorder
	runtime      *runtimeGroup
	checkpointer *checkpoint.Checkpointer // nil without Config.Checkpoint

	nodeState *nodestatus.State // written by the node status reporter
	nodeInfo  *nodeinfo.Info    // reads nodeState, or the checkpoint while the API is unreachable

	podView    *podView
	objectView *objectView
}

func newEnv(cfg Config, runtime *runtimeGroup) (_ *env, err error) {
	noAPI := cfg.Client == nil
	if noAPI {
		cfg.Client, err = newFailingClient()
		if err != nil {
			return nil, err
		}
	}

	e := &env{
		Config:     cfg,
		noAPI:      noAPI,
		events:     newEventRecorder(cmp.Or(cfg.EventClient, cfg.Client), cfg.NodeName),
		runtime:    runtime,
		nodeState:  nodestatus.NewState(),
		podView:    new(podView),
		objectView: new(objectView),
	}
	info := nodeinfo.Config{Name: cfg.NodeName, IPs: cfg.Addresses, State: e.nodeState}
	if c := cfg.Checkpoint; c != nil {
		e.checkpointer = checkpoint.New(checkpoint.Config{
			Store:         checkpoint.NewStore(checkpoint.StoreConfig{Dir: c.Dir, KeyFile: c.KeyFile}),
			MaxAge:        c.MaxAge,
			Pods:          e.podView.admitted,
			Objects:       e.objectView,
			Node:          e.nodeState.Node,
			LastContact:   e.nodeState.LastContact,
			IsRunning:     runtime.isRunning,
			RuntimeListed: runtime.listedRecently,
			Log:           cfg.logger("checkpoint"),
		})
		info.Restored = e.checkpointer.Node
	}
	e.nodeInfo = nodeinfo.New(info)
	return e, nil
}

// host returns a reader of the machine's capacity and usage.
func (e *env) host() *hoststats.Host {
	if e.ContainerLimits != nil {
		return hoststats.NewLimited(e.Dir, e.ContainerLimits, e.CgroupParent)
	}
	return hoststats.New(e.Dir)
}
