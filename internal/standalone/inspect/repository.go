package inspect

import (
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// CheckRevision reads a commit, and finds the problems that "holdfast check --skip-unknown-kinds" would.
// check validates each document, as the result of [DocumentCheck] does.
func CheckRevision(checkout gitrepo.Checkout, parser *manifest.Parser, check func(manifest.Document) []manifest.Problem) (manifestdir.Set, error) {
	set, err := checkout.Read(manifestdir.ReadConfig{Parser: parser, Check: check, Kustomize: kustomize.Build})
	if err != nil {
		return set, err
	}
	for i, p := range set.Problems {
		// This part of a hint is true only of a directory, whose other files are still applied.
		hint := strings.TrimSuffix(p.Hint, "keeping the last valid version")
		set.Problems[i].Hint = strings.TrimSuffix(hint, "; ")
	}

	invalid, _ := checkApplicable(set.Documents, nil, true)
	for _, d := range set.Documents {
		invalid[d.Key] = append(invalid[d.Key], manifest.CheckCapabilities(d)...)
	}
	set.Problems = mergeProblems(set.Problems, invalid)
	return set, nil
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
