package standalone

import (
	"context"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/editguard"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
)

// newCluster returns the access to the node with which edits of manifests are checked before they are
// applied, and watched while they roll out.
func (s *sources) newCluster(api *apiServer) *rollout.Cluster {
	return &rollout.Cluster{
		Client: api.admin,
		DryRun: s.objects.DryRun,
		Prefetch: func(ctx context.Context, pod *v1.Pod, c *v1.Container) error {
			_, err := s.pins.Resolve(ctx, pinning.Request{Pod: pod, Container: *c})
			return err
		},
		LogTail: func(ctx context.Context, p health.Problem) string {
			ctx, cancel := context.WithTimeout(ctx, logTimeout)
			defer cancel()
			return workloads.LogTail(ctx, api.admin.CoreV1(), p)
		},
	}
}

// newEditGuard creates the controller that checks each edit of a manifest before the applier gets it,
// and that rolls edits back.
func (s *sources) newEditGuard(api *apiServer, cluster *rollout.Cluster, parser *manifest.Parser) (*editguard.Controller, error) {
	client, err := metadata.NewForConfig(api.AdminConfig())
	if err != nil {
		return nil, fmt.Errorf("create the metadata client: %w", err)
	}
	s.pins.Set(nil, nil) // The edit guard records no digests.
	return editguard.New(editguard.Config{
		Cluster:     cluster,
		Applier:     s.objects,
		Releases:    s.releaseWorkloads,
		Metadata:    client,
		Parser:      parser,
		StateFile:   s.env.in.Path("state", "edits.json"),
		AppliedFile: s.env.in.AppliedState(),
		KeyFile:     s.env.in.Path("state", "config-digest.key"),
		Automatic:   s.env.rollsBackAutomatically(),
		Log:         s.env.logger("edits"),
		Report: func(held []manifest.Problem, rollouts []health.Problem) {
			s.setProblems("edits", held)
			s.setRolloutProblems("rollouts", rollouts)
		},
	}), nil
}

// releaseWorkloads returns the workloads of the installed Helm charts.
func (s *sources) releaseWorkloads() []manifest.Document {
	if s.charts == nil {
		return nil
	}
	return s.charts.Workloads()
}

// onImagesImported repeats the pulls for which pods and edits wait.
func (s *sources) onImagesImported(refs []string) {
	s.kubelet.OnImagesImported(refs)
	s.edits.OnImagesImported()
	if s.charts != nil {
		s.charts.OnImagesImported()
	}
}

// setRolloutProblems publishes problems that may have log lines. The lines may contain secrets, so they
// stay out of the status registry, which also feeds notifications and the API.
func (s *sources) setRolloutProblems(reporter string, problems []health.Problem) {
	s.failedLogs.set(reporter, problems)
	public := slices.Clone(problems)
	for i := range public {
		public[i].Log.Tail = ""
	}
	s.env.status.SetProblems(reporter, public)
}

// failedLogs stores the last log lines of failed rollouts, whose pods may be gone. It is safe for
// concurrent use.
type failedLogs struct {
	mu       sync.Mutex                  // guards the field below
	problems map[string][]health.Problem // by reporter
}

func (l *failedLogs) set(reporter string, problems []health.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.problems == nil {
		l.problems = map[string][]health.Problem{}
	}
	l.problems[reporter] = problems
}

// tail returns the stored log lines of p. It reports false if p is not the problem of a rollout.
func (l *failedLogs) tail(p health.Problem) (string, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, problems := range l.problems {
		for _, stored := range problems {
			if stored.Key() == p.Key() {
				return stored.Log.Tail, true
			}
		}
	}
	return "", false
}

// rollBack serves "holdfast rollback". It reports whether it has rolled back an object or a chart release.
func (a *agent) rollBack(ctx context.Context, file string) (bool, error) {
	n, err := a.readyNode()
	if err != nil {
		return false, err
	}
	objectsChanged, err := n.sources.edits.Rollback(ctx, file)
	if err != nil || n.sources.charts == nil {
		return objectsChanged, err
	}
	releasesChanged, err := n.sources.charts.Rollback(ctx, file)
	return objectsChanged || releasesChanged, err
}
