package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps"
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
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// DiffConfig selects the manifests to compare. The zero value selects the manifest directory itself.
type DiffConfig struct {
	// Paths are one directory, or files. A directory replaces the manifest directory, or the subdirectory that it
	// stands for. Files replace the documents that define the same objects.
	Paths []string
	// Whole makes a directory replace the manifest directory in any case.
	Whole bool
	// WorkTree replaces the applied commit of the manifest repository.
	WorkTree string
}

// Diff reports what manifests would change on a node.
//
// The applied state is read from disk, so the node need not be running. If the node runs, report
// supplies the effects that depend on the node's state, and the node's API shows which edits would be held.
func Diff(ctx context.Context, in *instance.Instance, c DiffConfig, report control.Report) (manifestdiff.Difference, error) {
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
	before := manifestdir.Set{Documents: active, Roots: savedRoots(in, settings, parser)}
	p, err := readProposal(in, settings, c, cfg, before)
	if err != nil {
		return manifestdiff.Difference{}, err
	}
	set := p.set

	// The objects that the paths do not replace are not compared.
	var others []manifest.Document
	if !p.isWhole {
		applied, others = splitReplaced(applied, set.Documents, p.place)
		active, _ = splitReplaced(active, set.Documents, p.place)
	}
	// Unknown kinds are skipped, because the node may have a CRD from kubectl or Helm that only its API knows.
	invalid, _ := checkApplicable(set.Documents, nil, true)
	_, running := in.Running()
	changes := manifestdiff.Compare(applied, set.Documents, set.Kept, complete.NodeName)
	manifestdiff.NoteRestarts(changes, rollout.Edit{Before: applied, After: set.Documents, Others: others, RestartOnChange: settings.RestartsOnChange()})
	if err := noteAdopted(ctx, in, changes, applied, report.Ready); err != nil {
		return manifestdiff.Difference{}, err
	}
	applications := noteApplications(changes, before, p.after)
	noteNameConflicts(changes, set.Documents, report.Sources, complete.NodeName)
	noteErasures(changes, slices.Concat(report.Problems, report.Warnings))
	noteRolledBack(changes, rollout.Edit{Before: active, After: set.Documents}, report.Problems)
	noteFailedReleases(changes, slices.Concat(report.Problems, report.Warnings)) // the owner's rollback is a warning
	noteSuspended(changes, report.Applications)
	noteStaticPods(changes, applied)
	problems := slices.Concat(p.rejected, set.Problems)
	var warnings []health.Problem
	unchecked := []string{"everything that can hold it (no check has run, because the node is not ready)"}
	if report.Ready {
		unchecked = apps.Unpredicted()
		predictions, err := predict(ctx, in, settings, p, applied, others)
		if err != nil {
			return manifestdiff.Difference{}, fmt.Errorf("check the edits against the node: %w", err)
		}
		for _, prediction := range predictions {
			noteHeld(changes, prediction.Blocked)
			noteRename(applications, prediction)
			problems = append(problems, p.asGiven(prediction.Problems)...)
			warnings = append(warnings, p.asGiven(prediction.Warnings)...)
		}
	}
	replaces := p.place
	if p.isWhole && len(c.Paths) > 0 {
		replaces = manifestdiff.WholeDirectory
	}
	return manifestdiff.Difference{
		Node:     complete.NodeName,
		Running:  running,
		Replaces: replaces,
		Changes:  changes,
		Problems: appstatus.ExplainStoppedHolders(ManifestProblems(mergeProblems(problems, invalid)), report.Applications),
		Warnings: appstatus.ExplainStoppedHolders(warnings, report.Applications),
		Ignored:  ignoredFiles(set.Ignored),

		Unchecked:    unchecked,
		Applications: applications,
	}, nil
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

// noteErasures marks the changes that stop the last user of a claim that is being deleted, or a container with
// data in a VOLUME of its image.
func noteErasures(changes []manifestdiff.Change, warnings []health.Problem) {
	for i, c := range changes {
		for _, w := range warnings {
			lastsUntilStop := w.Code == health.ClaimDeleting || w.Code == health.DataInImageVolume
			if c.StopsPods && lastsUntilStop && w.Object.String() == c.Object {
				changes[i].Erases(w.Message)
			}
		}
	}
}

// noteSuspended marks the changes that wait for a paused or stopped application.
func noteSuspended(changes []manifestdiff.Change, applications []control.Application) {
	for i, c := range changes {
		for _, app := range applications {
			isWritten := c.Action == manifestdiff.Add || c.Action == manifestdiff.Update
			switch {
			case app.Name != c.Application:
			case app.State == appstatus.Paused && (isWritten || c.Action == manifestdiff.Remove):
				changes[i].Note("the change waits while its application is paused")
			case app.Stopped && isWritten:
				changes[i].Note("the change waits while its application is stopped")
			}
		}
	}
}

// noteStaticPods marks the edits of static pods that have data. A static pod is in no application, so no check holds
// its edits.
func noteStaticPods(changes []manifestdiff.Change, applied []manifest.Document) {
	for _, d := range applied {
		if !rollout.IsStaticPod(d.Key) || !rollout.HasData([]manifest.Document{d}) {
			continue
		}
		for i, c := range changes {
			if c.Action == manifestdiff.Update && c.Object == d.Key.String() {
				changes[i].Note("the node does not check that a static pod keeps its data")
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
