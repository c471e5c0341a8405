package standalone

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

// newRepository creates the component that polls the manifest repository and passes its revisions to s.dir.
// It returns nil if the node has no repository.
func (s *sources) newRepository(parser *manifest.Parser, check func(manifest.Document) []manifest.Problem) *gitrepo.Repository {
	return gitrepo.New(gitrepo.Config{
		Settings: s.env.cfg.ManifestRepository,
		Node:     s.env.cfg.NodeName,
		FindBinary: func() (string, error) {
			dir, err := runtimehost.FindRuntimeDir()
			return filepath.Join(dir, gitrepo.BinaryName), err
		},
		StateFile:   s.env.in.RepositoryState(),
		Parser:      parser,
		CheckoutDir: s.env.in.Run("checkout"),
		Check: func(checkout gitrepo.Checkout) (manifestdir.Set, error) {
			return inspect.CheckRevision(checkout, parser, check)
		},
		HasObjects: func() bool {
			// The state file is read directly, because s.dir may not have restored its documents yet.
			docs, _ := manifestdir.Saved(s.env.in.ManifestState(), parser) // s.dir reports the error.
			return slices.ContainsFunc(docs, func(d manifest.Document) bool { return manifestdir.InRevision(d.File) })
		},
		Publish: s.dir.SetRevision,
		Log:     s.env.logger("repository"),
	})
}

// repositoryStatus returns nil if the node has no repository.
func (s *sources) repositoryStatus() *gitrepo.Status {
	if s.repository == nil {
		return nil
	}
	status, exists := s.repository.Status()
	if !exists {
		return nil
	}
	return &status
}

func (s *sources) repositoryProblems() []health.Problem {
	status := s.repositoryStatus()
	if status == nil {
		return nil
	}
	// The settings name no repository, but during a fallback they may simply be older than the repository.
	// The fallback itself is reported already.
	if status.Detached && s.env.isFallback() {
		return nil
	}
	return status.Problems
}

// fetchRepository serves "holdfast sources fetch".
func (a *agent) fetchRepository(ctx context.Context, confirm string) error {
	n, err := a.readyNode()
	if err != nil {
		return err
	}
	if n.sources.repository == nil {
		return gitrepo.ErrNotConfigured
	}
	if err := n.sources.repository.Fetch(ctx, confirm); err != nil {
		return err
	}
	return n.sources.dir.Rescan(ctx)
}

// forgetRepository serves "holdfast sources forget".
func (a *agent) forgetRepository(ctx context.Context) error {
	n, err := a.readyNode()
	switch {
	case err != nil:
		return err
	case n.sources.repositoryStatus() == nil:
		return errors.New("the node has no stored revision")
	case n.isFallback():
		return errors.New(`the node runs with its last good settings, and removes nothing: see "holdfast status"`)
	default:
		return n.sources.repository.Forget(ctx)
	}
}
