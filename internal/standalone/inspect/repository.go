package inspect

import (
	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// CheckRevision reads a commit, and finds the problems that "holdfast check --skip-unknown-kinds" would.
// check validates each document, as the result of [DocumentCheck] does.
func CheckRevision(checkout gitrepo.Checkout, parser *manifest.Parser, check func(manifest.Document) []manifest.Problem) (manifestdir.Set, error) {
	checkSet := func(docs []manifest.Document) map[manifest.Key][]manifest.Problem {
		invalid, _ := checkApplicable(docs, nil, true)
		return invalid
	}
	return checkout.Read(manifestdir.ReadConfig{Parser: parser, Check: check, CheckSet: checkSet, Kustomize: kustomize.Build})
}

// FileSources describes the manifest directory and the repository, whose documents are both in s.
// repository is nil if the node has none.
func FileSources(dir, node string, s manifestdir.State, repository *gitrepo.Status) []control.Source {
	if repository == nil {
		return []control.Source{DirSource(dir, node, s)}
	}
	var revision manifestdir.Set
	s.Set, revision = s.SplitRevision()
	return []control.Source{DirSource(dir, node, s), repositorySource(node, *repository, revision)}
}

func repositorySource(node string, s gitrepo.Status, active manifestdir.Set) control.Source {
	source := control.Source{
		Name:     control.SourceGit,
		Place:    s.Address,
		State:    sourceState(s.LastContact, s.Failure, s.Applied != nil || len(active.Documents) > 0),
		LastGood: s.LastContact,
		Message:  s.Failure,
		Since:    s.FailingSince,
		Objects:  sourceObjects(active.Documents, active.Kept, node),
		Problems: ManifestProblems(active.Problems),
		Ignored:  ignoredFiles(s.Ignored),

		Repository: &control.Repository{Ref: s.Ref, Paths: s.Paths, Applied: commitOf(s.Applied), Rejected: commitOf(s.Rejected)},
	}
	if s.Detached {
		source.Message = "the settings no longer name the repository"
	}
	if applied := source.Repository.Applied; applied != nil {
		applied.Problems = ManifestProblems(s.Revision.Problems)
	}
	if rejected := source.Repository.Rejected; rejected != nil {
		rejected.Reason = s.Reason
		rejected.Problems = ManifestProblems(s.Causes)
	}
	return source
}

func commitOf(c *gitrepo.Commit) *control.Commit {
	if c == nil {
		return nil
	}
	return &control.Commit{Name: c.Name, Subject: c.Subject, Since: c.Since}
}
