package preflight

import (
	"context"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// Config is what any process on the node's host can provide. All fields but Snapshot are required, and so is
// [rollout.Cluster.PortConflicts]: no check is skipped for a function that is nil.
type Config struct {
	Instance *instance.Instance
	Settings nodeconfig.Config
	Cluster  *rollout.Cluster
	Disks    Disks
	// DryRun is [applier.Applier.DryRun].
	DryRun func(ctx context.Context, edits []manifest.Edit) ([]applier.Rejection, error)
	// DryRunPod returns a pod as the API would admit it from a controller's service account.
	DryRunPod func(ctx context.Context, controller string, pod *v1.Pod) (*v1.Pod, error)
	// Snapshot, if set, serves all checks. Otherwise each check reads the workloads again.
	Snapshot *rollout.Snapshot
}

// An Agent provides the facts that only the process of the node has. Its methods are called concurrently.
type Agent interface {
	// Shortage returns why the store accepts no new objects, or nil.
	Shortage() *health.Problem
	// LocalImage returns the image that a name or ID refers to, or nil.
	LocalImage(ctx context.Context, ref string) (*runtimeapi.Image, error)
	// ImageVolumes returns the VOLUME directories of an image, or none if the node does not have the image.
	ImageVolumes(ctx context.Context, image string) ([]string, error)
	// ImageData returns the data in the VOLUMEs of a pod's containers, without its workload.
	ImageData(ctx context.Context, pod *v1.Pod) []datacheck.ImageData
}

// NoAgent is the [Agent] of any other process. The checks that need its facts pass, so the caller must report
// [NoAgent.Omitted].
type NoAgent struct{}

// Omitted names the checks that pass only because they have no facts.
func (NoAgent) Omitted() []string {
	return []string{"free space in the API's database", "the users and VOLUME directories of images", "data in those directories"}
}

// Shortage returns nil.
func (NoAgent) Shortage() *health.Problem { return nil }

// LocalImage returns nil.
func (NoAgent) LocalImage(context.Context, string) (*runtimeapi.Image, error) { return nil, nil }

// ImageVolumes returns none.
func (NoAgent) ImageVolumes(context.Context, string) ([]string, error) { return nil, nil }

// ImageData returns none.
func (NoAgent) ImageData(context.Context, *v1.Pod) []datacheck.ImageData { return nil }

// A Checker checks changes against one node. It is safe for concurrent use.
type Checker struct {
	Config
	Data *datacheck.Checker

	agent  Agent
	stages [][]check
}

// New returns a Checker.
func New(cfg Config, agent Agent) *Checker {
	data := &datacheck.Checker{Cluster: cfg.Cluster, ImageVolumes: agent.ImageVolumes, RootDir: cfg.Instance.Root}
	return &Checker{Config: cfg, Data: data, agent: agent, stages: stages()}
}

// RestartsOnChange returns the node's default for [rollout.Edit.RestartOnChange].
func (c *Checker) RestartsOnChange() bool { return c.Settings.RestartsOnChange() }
