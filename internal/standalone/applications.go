package standalone

import (
	"context"
	"fmt"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/portcheck"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// newCluster returns the access to the node with which edits are watched while they roll out.
func (s *sources) newCluster(api *apiServer) *rollout.Cluster {
	return &rollout.Cluster{
		Client:         api.admin,
		Cache:          api.Cached,
		NoLoadBalancer: !s.env.cfg.Network.ServesLoadBalancers(),
		PortConflicts:  s.ports.Conflicts,
		Accepts:        portcheck.Accepts,
		Exits:          s.kubelet.Exits,
		LogTail: func(ctx context.Context, p health.Problem) string {
			ctx, cancel := context.WithTimeout(ctx, logTimeout)
			defer cancel()
			return workloads.LogTail(ctx, api.admin.CoreV1(), p)
		},
	}
}

// newApplications creates the controller that chooses the revision of each application.
func (s *sources) newApplications(api *apiServer, cluster *rollout.Cluster, parser *manifest.Parser) (*apps.Controller, error) {
	client, err := metadata.NewForConfig(api.AdminConfig())
	if err != nil {
		return nil, fmt.Errorf("create the metadata client: %w", err)
	}
	gate := s.env.cfg.Gate(s.env.in)
	checks := preflight.New(preflight.Config{
		Instance:  s.env.in,
		Settings:  s.env.cfg,
		Cluster:   cluster,
		Disks:     gate,
		DryRun:    s.objects.DryRun,
		DryRunPod: api.DryRunPod,
	}, checkingAgent{Kubelet: s.kubelet, sources: s, api: api})
	checks.Data.MissingDisk = gate.MissingDisk
	s.data = checks.Data
	return apps.New(apps.Config{
		Cluster:      cluster,
		Checks:       checks,
		Applier:      s.objects,
		Charts:       s.charts,
		Pins:         s.pins,
		Metadata:     client,
		Parser:       parser,
		ReservePorts: s.ports.Reserve,
		Rescan:       s.dir.Rescan,
		StateDir:     s.env.in.Path("state"),
		AppliedFile:  s.env.in.AppliedState(),
		Automatic:    s.env.cfg.RollsBackAutomatically(),
		Log:          s.env.logger("applications"),
		Report: func(held []manifest.Problem, rollouts []health.Problem) {
			s.setProblems("edits", held)
			s.setRolloutProblems("rollouts", rollouts)
		},
	}), nil
}

// checkingAgent implements [preflight.Agent].
type checkingAgent struct {
	*kubelet.Kubelet
	sources *sources
	api     *apiServer
}

func (a checkingAgent) Shortage() *health.Problem { return a.api.Shortage() }

func (a checkingAgent) ImageData(ctx context.Context, pod *v1.Pod) []datacheck.ImageData {
	return a.sources.imageData(ctx, pod)
}

// onImagesImported repeats the pulls for which pods and edits wait. Only an update makes a revision of a moved
// tag: a tag that a restore brings back may name an image that was rolled back.
func (s *sources) onImagesImported(refs []string, isUpdate bool) {
	s.kubelet.OnImagesImported(refs)
	if isUpdate {
		s.apps.OnImagesImported(refs)
	}
	s.charts.OnImagesImported()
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

// prepareDownRecord returns the function that records where the applications have data, once their pods have stopped.
func (a *agent) prepareDownRecord(ctx context.Context, step func(string)) (record func()) {
	if a.downRequested.Load() {
		return func() {}
	}
	n, err := a.readyNode()
	if err != nil {
		return func() { teardown.RecordData(ctx, a.env.in, step) }
	}

	var save func(context.Context) error
	isPrepared := teardown.AttemptRecord(ctx, step, func(ctx context.Context) (err error) {
		save, err = n.sources.apps.PrepareDown(ctx)
		return err
	})
	return func() {
		if isPrepared {
			teardown.AttemptRecord(ctx, step, save)
		}
	}
}

// rollBack serves "holdfast rollback FILE".
func (a *agent) rollBack(ctx context.Context, file string) (bool, error) {
	n, err := a.readyNode()
	if err != nil {
		return false, err
	}
	return n.sources.apps.RollBackFile(ctx, file)
}

func (a *agent) applications() (control.Applications, error) {
	n, err := a.readyNode()
	if err != nil {
		return nil, err
	}
	return n.sources.apps, nil
}
