package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// Diff reports what would change if a directory replaced the instance's manifest directory, or if
// files replaced the documents that define the same objects. Without paths it compares the manifest
// directory itself.
//
// The applied state is read from disk, so the node need not be running. If the node runs, report
// supplies the effects that depend on the node's state, and the node's API shows which edits would be held.
func Diff(ctx context.Context, in *instance.Instance, paths []string, report control.Report) (manifestdiff.Difference, error) {
	return diff(ctx, in, paths, "", report)
}

// DiffRepository is like Diff, for a work tree that would replace the applied commit of the manifest
// repository.
func DiffRepository(ctx context.Context, in *instance.Instance, workTree string, report control.Report) (manifestdiff.Difference, error) {
	return diff(ctx, in, nil, workTree, report)
}

func diff(ctx context.Context, in *instance.Instance, paths []string, workTree string, report control.Report) (manifestdiff.Difference, error) {
	settings, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return manifestdiff.Difference{}, err
	}
	parser := apikinds.NewParser()
	active, applied, err := loadApplied(in, parser)
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w (the applied state contains Secrets and is readable only by root: use sudo)", err)
	}
	if err != nil {
		return manifestdiff.Difference{}, fmt.Errorf("read the applied state: %w", err)
	}

	if len(paths) == 0 {
		paths = []string{cmp.Or(settings.ManifestDir, in.ManifestDir())}
	}
	complete, err := nodeconfig.Config{NodeName: settings.NodeName}.Complete()
	if err != nil {
		return manifestdiff.Difference{}, err
	}
	cfg := manifestdir.ReadConfig{
		Recursive: true,
		Parser:    parser,
		Kustomize: kustomize.Build,
		Check:     DocumentCheck(kubelet.NewCheck(complete.NodeName, settings.Kubelet.AllowedUnsafeSysctls...)),
	}
	wholeDir, err := isSingleDir(paths)
	if err != nil {
		return manifestdiff.Difference{}, err
	}
	var rejected []manifest.Problem
	if wholeDir {
		cfg.Dir = paths[0]
		cfg.Active = active
		cfg.StateFile = in.ManifestState()
		cfg.Revision, rejected, err = desiredRevision(in, settings, workTree, cfg)
		if err != nil {
			return manifestdiff.Difference{}, err
		}
	} else {
		cfg.Paths = paths
	}
	set, _, err := manifestdir.Read(cfg)
	if err != nil {
		return manifestdiff.Difference{}, err
	}

	// With single files, the objects that the files do not define are not compared.
	var others []manifest.Document
	if !wholeDir {
		applied, others = splitDefined(applied, set.Documents)
	}
	// Unknown kinds are skipped, because the node may have a CRD from kubectl or Helm that only its API knows.
	invalid, _ := checkApplicable(set.Documents, nil, true)
	_, running := in.Running()
	changes := manifestdiff.Compare(applied, set.Documents, set.Kept, complete.NodeName)
	restartOnChange := ptr.Deref(complete.RestartOnChange, in.Defaults >= instance.RestartDefaults)
	manifestdiff.NoteRestarts(changes, rollout.Edit{Before: applied, After: set.Documents, Others: others, RestartOnChange: restartOnChange})
	before := manifestdir.Set{Documents: active, Roots: savedRoots(in, settings, parser)}
	after := set
	if !wholeDir {
		after = withFiles(before, set)
	}
	applications := noteApplications(changes, before, after)
	noteNameConflicts(changes, set.Documents, report.Sources, complete.NodeName)
	noteDeletedClaims(changes, report.Warnings)
	noteRolledBack(changes, rollout.Edit{Before: active, After: set.Documents}, report.Problems)
	noteFailedReleases(changes, report.Problems)
	problems := slices.Concat(rejected, set.Problems)
	if report.Ready {
		predictions, err := predict(ctx, in, settings, applied, set.Documents, others)
		if err != nil {
			return manifestdiff.Difference{}, fmt.Errorf("check the edits against the node: %w", err)
		}
		for _, prediction := range predictions {
			noteHeld(changes, prediction.Blocked)
			problems = append(problems, prediction.Problems...)
		}
	}
	return manifestdiff.Difference{
		Node:     complete.NodeName,
		Running:  running,
		Changes:  changes,
		Problems: ManifestProblems(mergeProblems(problems, invalid)),
		Ignored:  ignoredFiles(set.Ignored),

		Applications: applications,
	}, nil
}

// desiredRevision returns the revision of a work tree, or the stored revision if workTree is empty. For a work
// tree that the node would reject, it returns the stored revision and the causes.
func desiredRevision(in *instance.Instance, settings nodeconfig.Config, workTree string, cfg manifestdir.ReadConfig) (manifestdir.Revision, []manifest.Problem, error) {
	saved, _ := gitrepo.Saved(in.RepositoryState(), cfg.Parser, settings.ManifestRepository, settings.NodeName)
	if workTree == "" {
		return saved.Revision, nil, nil
	}
	if !settings.ManifestRepository.IsSet() {
		return manifestdir.Revision{}, nil, gitrepo.ErrNotConfigured
	}
	set, err := CheckRevision(gitrepo.Checkout{Dir: workTree, Paths: saved.Paths, Previous: saved.Revision}, cfg.Parser, cfg.Check)
	if err != nil || !set.Known {
		return saved.Revision, set.Problems, err
	}
	return manifestdir.Revision{Documents: set.Documents, Problems: set.Problems, Invalid: set.Invalid, Roots: set.Roots}, nil, nil
}

// savedRoots returns the roots of the stored revision.
func savedRoots(in *instance.Instance, settings nodeconfig.Config, parser *manifest.Parser) []string {
	saved, _ := gitrepo.Saved(in.RepositoryState(), parser, settings.ManifestRepository, settings.NodeName)
	return saved.Revision.Roots
}

// loadApplied reads two sets of documents from the node's saved state. active are the documents that the
// node has read from the manifest directory. applied are the same documents without the edits that the API
// server has not accepted.
func loadApplied(in *instance.Instance, parser *manifest.Parser) (active, applied []manifest.Document, err error) {
	active, err = manifestdir.Saved(in.ManifestState(), parser)
	if err != nil {
		return nil, nil, err
	}
	applied, err = applier.Accepted(in.AppliedState(), parser)
	if errors.Is(err, fs.ErrNotExist) {
		// The node last ran a release that did not write that file.
		return active, slices.Clone(active), nil
	}

	// Static pods and the charts that the node installs itself do not pass through the applier, so they count
	// as applied once they are active. If the applier has charts, another controller installs the charts.
	externalHelm := slices.ContainsFunc(applied, helmchart.IsDocument)
	for _, d := range active {
		_, isPod := d.Object.(*v1.Pod)
		isOwnChart := helmchart.IsDocument(d) && !externalHelm
		if isPod || isOwnChart {
			applied = append(applied, d)
		}
	}
	return active, applied, err
}

// isSingleDir reports whether paths is one directory. A directory among several paths is an error.
func isSingleDir(paths []string) (bool, error) {
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return false, err
		}
		if info.IsDir() && len(paths) > 1 {
			return false, fmt.Errorf("%s is a directory: give either one directory, which stands for the whole manifest directory, or files", path)
		}
		if info.IsDir() {
			return true, nil
		}
	}
	return false, nil
}

// noteNameConflicts sets the effect of each added pod whose name conflicts with a pod from another
// source.
func noteNameConflicts(changes []manifestdiff.Change, docs []manifest.Document, sources []control.Source, node string) {
	owners := map[string]string{} // source name by namespace/name on the node
	for _, s := range sources {
		for _, o := range s.Objects {
			if s.PodSource() != staticpod.SourceFile && o.Kind == "Pod" {
				owners[o.Namespace+"/"+cmp.Or(o.Pod, o.Name)] = s.Name
			}
		}
	}
	names := map[string]string{} // namespace/name on the node by object key
	for _, d := range docs {
		names[d.Key.String()] = d.Key.Namespace + "/" + staticpod.Name(d.Key.Name, node)
	}
	for i, c := range changes {
		if c.Action != manifestdiff.Add {
			continue
		}
		switch owner := owners[names[c.Object]]; owner {
		case "":
		case staticpod.SourceAPI:
			changes[i].Effect = fmt.Sprintf("the pod starts, but gets no mirror pod because the API already has a pod %s", names[c.Object])
		default:
			changes[i].Effect = fmt.Sprintf("the pod is skipped because source %s already provides a pod %s", owner, names[c.Object])
		}
	}
}

// noteDeletedClaims marks the changes that stop the last user of a claim that is being deleted.
func noteDeletedClaims(changes []manifestdiff.Change, warnings []health.Problem) {
	for i, c := range changes {
		for _, w := range warnings {
			if c.StopsPods && w.Code == health.ClaimDeleting && w.Object.String() == c.Object {
				changes[i].Erases(w.Message)
			}
		}
	}
}

// noteFailedReleases marks the charts that the node has read but could not deploy.
func noteFailedReleases(changes []manifestdiff.Change, problems []health.Problem) {
	notDeployed := []health.Code{health.HelmReleaseFailed, health.ManifestNotApplied, health.RolledBack, health.RolloutFailed}
	for i, c := range changes {
		for _, p := range problems {
			isOfChart := p.Object.Kind == "HelmChart" && p.Object.String() == c.Object
			if c.Action == manifestdiff.Unchanged && isOfChart && slices.Contains(notDeployed, p.Code) {
				changes[i].Action = manifestdiff.Update
				changes[i].Effect = "not deployed: " + p.Message
			}
		}
	}
}

// noteRolledBack marks the changes in the files that the node has rolled back. The node does not apply such
// a file again until the file is edited. edit is the difference between the documents that the node has read
// and the desired documents.
func noteRolledBack(changes []manifestdiff.Change, edit rollout.Edit, problems []health.Problem) {
	edited := slices.Concat(edit.Added(), edit.Removed())
	for _, c := range edit.Changed() {
		edited = append(edited, c.Old)
	}
	for _, p := range problems {
		isEdited := slices.ContainsFunc(edited, func(d manifest.Document) bool { return d.File == p.File })
		if p.Code != health.RolledBack || isEdited {
			continue
		}
		for i, c := range changes {
			if c.Action != manifestdiff.Unchanged && strings.HasPrefix(c.Place, p.File+":") {
				changes[i].Effect = "not applied, because this edit was rolled back"
				if c.Effect != "" {
					changes[i].Effect += "; at a retry, " + c.Effect
				}
			}
		}
	}
}
