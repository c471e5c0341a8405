package standalone

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// connectWriters makes the kubelet apply the rule of one writer.
func (s *sources) connectWriters(api *apiServer) error {
	config := api.AdminConfig()
	config.QPS = -1 // a limit would delay the start of pods that share a directory
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return fmt.Errorf("create the client for the writers of data: %w", err)
	}

	cfg := writers.Config{
		Client:       client,
		Declarations: s.apps.Declarations,
		WillPrune:    s.objects.WillPrune,
		Releases:     s.charts,
		Enforced:     s.env.cfg.EnforcesOneWriter(),
		StateFile:    s.env.in.WritersState(),
		Log:          s.env.logger("writers"),
	}
	if s.writers, err = writers.New(cfg); err != nil {
		return err
	}
	s.kubelet.GuardData(s.writers, s.apps.HoldsPods)
	return nil
}

// writerWarnings reports the data that has two writers, or will have in a rollout.
func (n *node) writerWarnings(ctx context.Context, objects *workloads.Objects, pods []*v1.Pod) []health.Problem {
	warnings, err := n.sources.writers.Warnings(ctx, objects, pods)
	if err != nil {
		n.logger("writers").Debug("cannot check all writers of data", "err", err)
	}
	return warnings
}
