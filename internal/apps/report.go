package apps

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/route"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Applications returns the applications as of the last round, sorted by name. It never blocks.
func (c *Controller) Applications() []control.Application {
	if views := c.views.Load(); views != nil {
		return *views
	}
	return nil
}

// Incomplete reports whether the sources have been read, but no round has reported their applications and
// problems yet. The first round may take seconds, for example if it connects to the pods of a trial.
func (c *Controller) Incomplete() bool { return c.latest.Load() != nil && c.views.Load() == nil }

// NextReport returns a channel that is closed when a round has next updated [Controller.Applications].
// It causes no round.
func (c *Controller) NextReport() <-chan struct{} { return *c.reported.Load() }

// AwaitFirstReport returns once [Controller.Incomplete] is false, or ctx is done.
func (c *Controller) AwaitFirstReport(ctx context.Context) {
	reported := c.NextReport() // before the check, so that no report is missed
	if !c.Incomplete() {
		return
	}
	select {
	case <-reported:
	case <-ctx.Done():
	}
}

// Refresh makes [Controller.Applications] current if one of them has failed. A failed application is observed
// rarely, so it may have recovered. Refresh returns early if ctx is done.
func (c *Controller) Refresh(ctx context.Context) {
	if slices.ContainsFunc(c.Applications(), func(view control.Application) bool { return view.State == string(revision.Failed) }) {
		_ = c.refresh(ctx) // It fails only if ctx is done.
	}
}

// PrivilegedWorkloads returns the workloads of all applications, stopped ones too, that Pod Security would reject. It
// waits until the objects of the charts are known. It is safe for concurrent use.
func (c *Controller) PrivilegedWorkloads(ctx context.Context) ([]health.Object, error) {
	return c.privileged.get(ctx)
}

// A summary is the part of the report that depends on one application.
type summary struct {
	view     control.Application
	held     []manifest.Problem
	problems []health.Problem
}

func (c *Controller) summarize(a *application) {
	facts := c.facts(a)
	view := a.view(facts)
	problems := c.describeStaticPods(a, &view)
	a.summary = summary{
		view:     view,
		held:     append(a.heldProblems(), a.missingDataProblems()...),
		problems: append(problems, a.rolloutProblems(facts)...),
	}
}

// report publishes the state and the problems of every application.
func (c *Controller) report() {
	var views []control.Application
	var held []manifest.Problem
	var rollouts []health.Problem
	for _, a := range c.sorted() {
		views = append(views, a.summary.view)
		held = append(held, a.summary.held...)
		for _, p := range a.summary.problems {
			if p.Code == health.RolledBack {
				p.Hint += c.changedElsewhere(a)
				if !c.cfg.Pins.Enabled() {
					p.Hint += `; a tag that has moved returns to its old image only with "pinImages: true" in the configuration`
				}
			}
			rollouts = append(rollouts, p)
		}
	}

	for _, p := range held {
		if !slices.ContainsFunc(c.held, manifest.SameAs(p)) {
			c.cfg.Log.Warn("holding a change; keeping the applied revision", "problem", p.Summary())
		}
	}
	c.held = held

	// The problems come first, because a reader that finds a new state looks for its cause next.
	c.cfg.Report(held, rollouts)
	c.views.Store(&views)
	if c.knowsCharts || len(desiredReleases(c.sorted())) == 0 {
		c.privileged.set(control.PrivilegedWorkloads(views))
	}
	close(*c.reported.Swap(new(make(chan struct{}))))
}

// changedElsewhere continues a remedy with an object that a rollback has not restored, because another
// application has it. It returns "" if there is none.
func (c *Controller) changedElsewhere(a *application) shellword.Remedy {
	for _, need := range a.Active.Needs {
		owner := c.apps[c.input.owners[need.Object]]
		if owner != nil && owner.Active != nil && owner.Active.Number > 1 && owner.Active.Time.After(a.Active.Time) {
			return shellword.Remedyf("; %s is not rolled back, because it belongs to application %s, which has changed too: if the pods still fail, roll %[2]s back", need.Object, owner.name)
		}
	}
	return ""
}

// heldProblems returns why a change is held. A retry is the node's own idea, and gives the owner nothing to do.
func (a *application) heldProblems() []manifest.Problem {
	if a.forward == nil || a.forward.change == revision.Retried {
		return nil
	}
	problems := slices.Clone(a.forward.problems())
	outcome := fmt.Sprint("stays at revision ", a.forward.plan.from.Number)
	if a.forward.plan.isFirst() || a.run == awaitingData {
		outcome = "is not started"
	}
	for i, p := range problems {
		if i == 0 && a.forward.change == revision.Edited {
			p.Hint = a.withRename(p.Hint)
		}
		problems[i] = a.attribute(p)
		problems[i].Hint = withPreface(shellword.Remedyf("the change is held, and application %s %s", a.name, outcome), p.Hint)
	}
	return problems
}

// withPreface puts a clause in front of a remedy, which may be empty.
func withPreface(preface, remedy shellword.Remedy) shellword.Remedy {
	if remedy == "" {
		return preface
	}
	return preface + "; " + remedy
}

// lastHoldProblems repeats the hold of a stopped application as warnings, because the owner may have stopped it
// to copy its data.
func (a *application) lastHoldProblems() []health.Problem {
	var problems []health.Problem
	for _, p := range a.lastHold.problems {
		p = a.attribute(p)
		p.Severity = health.Warning
		p.Message = "before the stop, the change was held: " + p.Message
		start := shellword.Remedyf("if that has been solved since, as by a copy of the data, run %q, which checks the change again", shellword.Command("holdfast start", a.name))
		p.Hint = withPreface(start, a.withRename(p.Hint))
		problems = append(problems, p)
	}
	return problems
}

// rolloutProblems returns all other problems of an application. A first revision that fails has none, because
// the problems of its objects say all.
func (a *application) rolloutProblems(f revision.Facts) []health.Problem {
	problems := slices.Clone(a.leftovers)
	warn := func(message string, remedy shellword.Remedy) {
		problems = append(problems, a.placeOf(health.Object{}).Warning(health.ManifestNotApplied, "", message, remedy))
	}
	isStopped := a.Mode == revision.Stopped || len(a.StoppedWorkloads) > 0

	switch {
	case f.Invalid && a.desired != nil && len(a.desired.Documents) > 0 && !a.runsSource():
		warn(fmt.Sprintf("application %s is held while %s is invalid", a.name, a.source.Invalid[0]), "correct that file")
	case f.Invalid && a.source.KeptBy != "":
		warn(fmt.Sprintf("application %s keeps its objects while %s is invalid, because that file may define them", a.name, a.source.KeptBy), "correct that file")
	case isStopped && a.Change(f) == revision.Edited && a.isMoving():
		warn(a.describeMove())
	case isStopped && a.Change(f) == revision.Edited && a.lastHold.source == f.Source && len(a.lastHold.problems) > 0:
		problems = append(problems, a.lastHoldProblems()...)
	case a.Mode == revision.Stopped && a.Change(f) == revision.Edited:
		warn(fmt.Sprintf("the change waits while application %s is stopped", a.name),
			shellword.Remedyf("run %q; if the change moves data, first finish your copy, or add --move-data", shellword.Command("holdfast start", a.name)))
	case a.Mode == revision.Paused && a.Change(f) == revision.Edited && len(a.StoppedWorkloads) > 0:
		warn(fmt.Sprintf("the change waits while %s is stopped", a.StoppedWorkloads[0]), shellword.Remedyf("run %q", shellword.Command("holdfast start", a.name)))
	case a.Mode == revision.Paused && a.Change(f) == revision.Edited:
		warn(fmt.Sprintf("the change waits while application %s is paused", a.name), shellword.Remedyf("run %q", shellword.Command("holdfast resume", a.name)))
	}

	problems = append(problems, a.untriedTemplates()...)
	problems = append(problems, a.skippedChecks()...)
	problems = append(problems, a.leftBehindProblems()...)
	problems = append(problems, a.emptiedProblems()...)
	problems = append(problems, a.updateProblems()...)

	// A correction that fails the checks leaves the failed revision in place, so it stays reported.
	switch obstacle := a.obstacle(f); {
	case a.Mode == revision.Stopped:
	case obstacle != "" && a.Fallback != nil:
		problems = append(problems, a.failedProblem(obstacle))
	case a.Phase == revision.Failed && a.Fallback != nil && a.back.isOverdue():
		problems = append(problems, a.delayedRollbackProblem())
	case a.Rollback != nil:
		problems = append(problems, a.rolledBackProblem())
	}
	return problems
}

// untriedTemplates warns of the workloads whose trial cannot go on without the owner.
func (a *application) untriedTemplates() []health.Problem {
	var problems []health.Problem
	for _, wait := range a.Trial.Waits() {
		if wait.Remedy != "" && !a.isSuspended() {
			p := a.placeOf(wait.Object).Warning(health.ManifestNotApplied, "", wait.Message, wait.Remedy)
			p.Object = wait.Object
			problems = append(problems, a.attribute(p))
		}
	}
	return problems
}

// skippedChecks warns of the annotations that turn the checks off, once the edit that needed them is good.
func (a *application) skippedChecks() []health.Problem {
	if a.Phase != revision.Good {
		return nil
	}
	var problems []health.Problem
	for _, d := range a.allDocuments() {
		if rollout.SkipsPreflight([]manifest.Document{d}) {
			problems = append(problems, d.Warning(health.ChecksSkipped, "metadata.annotations["+rollout.PreflightAnnotation+"]",
				fmt.Sprintf("edits of application %s are applied unchecked, even if they would start it without its data", a.name),
				"remove the annotation, which restarts nothing"))
		}
	}
	return problems
}

// obstacle returns why a failed revision stays applied, or "".
func (a *application) obstacle(f revision.Facts) string {
	if a.Phase != revision.Failed {
		return ""
	}
	if problems := a.back.problems(); len(problems) > 0 {
		return unrestorable(problems[0])
	}
	return a.Obstacle(f)
}

func unrestorable(p manifest.Problem) string {
	return fmt.Sprintf("the last good version cannot be restored: %s: %s", p.Object, p.Message)
}

func (a *application) failedProblem(obstacle string) health.Problem {
	what, remedy := "the edit", shellword.Remedyf("correct the file")
	if a.Fallback.Digest() == a.Active.Digest() {
		what = "the update of its images"
		remedy = shellword.Remedyf("run %q when there is a corrected image", shellword.Command("holdfast update", a.name))
	}
	p := a.failureProblem(health.RolloutFailed, what+" does not work", a.Trial.Failure)
	command := shellword.Remedyf("%q returns to the last good version", shellword.Command("holdfast rollback", a.name))
	switch {
	case a.IsRestarting():
		p = a.failureProblem(health.RolloutFailed, "the restart has failed", a.Trial.Failure)
		p.Hint = "correct the file"
		if a.LastGood() != nil {
			p.Hint += shellword.Remedyf(", or roll back to a revision that %q lists", shellword.Command("holdfast history", a.name))
		}
	case a.Trial.FailedBefore():
		p.Hint = shellword.Remedyf("it is not rolled back, because %s; correct the file, or update the image if that is the cause", obstacle)
	case datacheck.SwitchesData(rollout.Edit{Before: a.Active.Documents, After: a.Fallback.Documents}), a.back != nil && len(a.back.result.Data.Problems) > 0:
		p.Hint = shellword.Remedyf("it is not rolled back, because %s; correct the file, or undo the edit in it, which is held until the old volumes have the present data", obstacle)
	case obstacle == revision.Disabled:
		// The workloads have problems of their own. A failed Helm command has no other.
		if len(a.Active.Charts) == 0 {
			p.Severity = health.Warning
		}
		p.Hint = remedy + "; " + command + `; with "automaticRollback: true" in its configuration, the node does that by itself where no data is at risk`
	case a.back != nil:
		p.Hint = shellword.Remedyf("it is not rolled back, because %s; correct the file, or undo the edit in it", obstacle)
	default:
		p.Hint = shellword.Remedyf("it is not rolled back, because %s; %s, or if the old version can read the data, %s", obstacle, remedy, command)
	}
	if a.Trial.HasFailedJob() {
		p.Hint += "; the Job runs again when you edit its pod template, or delete it"
	}
	if a.Rollback != nil && a.Rollback.Source != a.Active.Digest() {
		p.Hint += "; the files are not applied because of an earlier rollback: to apply them as they are, change the annotation " + rollout.RetryAnnotation
	}
	p.Hint = a.withRename(p.Hint)
	return p
}

// delayedRollbackProblem is for a failed revision that stays applied while the last good one is checked.
func (a *application) delayedRollbackProblem() health.Problem {
	p := a.failureProblem(health.RolloutFailed, fmt.Sprintf("revision %d does not work", a.Active.Number), a.Trial.Failure)
	p.Hint = shellword.Remedyf("the rollback to revision %d is still being checked", a.Fallback.Number)
	if a.back.lacksImage {
		p.Hint = shellword.Remedyf("the rollback to revision %d waits for its images, which %q lists; load those that no registry has",
			a.Fallback.Number, shellword.Command("holdfast history", a.name))
	}
	return p
}

func (a *application) rolledBackProblem() health.Problem {
	restored, left := cmp.Or(a.Fallback, a.Active), a.Numbered(a.Rollback.Number)
	// A rollback leaves claims and Jobs as they are, so the source may equal the restored revision after an edit too.
	hadSameImages := left != nil && slices.Equal(left.Images, restored.Images)
	what, isUpdate := "the edit", restored.Digest() == a.Rollback.Source && !hadSameImages
	if isUpdate {
		what = "the update of its images"
	}
	p := a.failureProblem(health.RolledBack, what+" was rolled back", a.Rollback.Failure)
	p.Hint = "the last good version is applied instead; correct the file, or change the annotation " + rollout.RetryAnnotation + " to try again"
	if a.Rollback.Failure == nil || (left != nil && left.Outcome == revision.Good) {
		p.Severity = health.Warning // the revision has not failed
		p.Hint = shellword.Remedyf("revision %d stays applied until the files change; to apply them as they are, change the annotation %s", a.Active.Number, rollout.RetryAnnotation)
	}
	if isUpdate {
		p.Hint = shellword.Remedyf("the last good images run instead; when there is a corrected image, load it, or pull it with %q, or name another tag in the file", shellword.Command("holdfast update", a.name))
	}
	switch {
	case a.IsRestarting():
	case a.Phase == revision.OnTrial:
		p.Hint = shellword.Remedyf("revision %d has been applied since, and is on trial; %q shows its outcome", a.Active.Number, shellword.Command("holdfast status", a.name))
	case a.Phase == revision.Failed:
		p.Hint = shellword.Remedyf("revision %d has been applied since, and has failed too; %q shows its outcome", a.Active.Number, shellword.Command("holdfast status", a.name))
	}
	p.Hint = a.withRename(p.Hint)
	return p
}

// failureProblem returns an error for a failure, which is nil for a rollback that the owner has requested.
func (a *application) failureProblem(code health.Code, what string, f *rollout.Failure) health.Problem {
	message := what + " at your request"
	if f == nil {
		f = &rollout.Failure{}
	} else {
		message = what + ": " + f.Message
	}
	at := a.placeOf(f.Object)
	p := at.Problem("", "", message, "")
	p.Code = code
	p.Severity = health.Error
	p.Object = cmp.Or(f.Object, p.Object)
	p.Pod = f.Pod
	p.Log = f.Log

	// An edit that only removes objects or moves tags has no document. A chart also stands for its values.
	if f.Object == (health.Object{}) && len(a.editedDocuments()) == 0 && !helmchart.IsChart(at) {
		p = a.withoutDocument(p)
		if filesOf(a.allDocuments()).Len() > 1 {
			p.File = ""
		}
		return p
	}
	return a.attribute(p)
}

// withoutDocument turns the problem of a document into a problem of the application.
func (a *application) withoutDocument(p health.Problem) health.Problem {
	p.Object = control.ApplicationObject(a.name)
	p.Line, p.Column = 0, 0
	p.Origin = health.Position{}
	return p
}

// attribute turns the problem of a rendered object into a problem of its HelmChart, which is what the owner edits.
func (a *application) attribute(p health.Problem) health.Problem {
	at := a.placeOf(p.Object)
	if chart := rollout.ObjectOf(at.Key); helmchart.IsChart(at) && p.Object != chart {
		p.Message = health.Problem{Object: p.Object, Field: p.Field, Message: p.Message}.Summary()
		p.Object = chart
		p.Field = ""
		p.Pod = ""
	}
	return p
}

// placeOf returns the document at which a problem of an object is reported: its own, or else the one
// that stands for the application: a chart, a workload or the first. A problem without an object concerns
// the edit, so the choice is then among the edited documents.
func (a *application) placeOf(object health.Object) manifest.Document {
	docs := a.allDocuments()
	if object == (health.Object{}) {
		if edited := a.editedDocuments(); len(edited) > 0 {
			docs = edited
		}
	}

	i := slices.IndexFunc(docs, func(d manifest.Document) bool { return rollout.ObjectOf(d.Key) == object })
	if i < 0 {
		i = slices.IndexFunc(docs, helmchart.IsChart)
	}
	if i < 0 {
		i = slices.IndexFunc(docs, func(d manifest.Document) bool { return rollout.IsLongRunning(d.Key) })
	}
	return docs[max(i, 0)]
}

// editedDocuments returns the documents that were added or changed since the last good revision.
func (a *application) editedDocuments() []manifest.Document {
	good := cmp.Or(a.Fallback, a.Active)
	if good == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.allDocuments()), func(d manifest.Document) bool {
		return slices.ContainsFunc(good.Documents, func(old manifest.Document) bool { return bytes.Equal(old.Written, d.Written) })
	})
}

// allDocuments returns the documents of the source, or else those of the active revision.
func (a *application) allDocuments() []manifest.Document {
	if a.source != nil && len(a.source.Documents) > 0 {
		return a.source.Documents
	}
	return a.documents()
}

func (a *application) view(f revision.Facts) control.Application {
	state := a.State(f, len(a.forward.problems()) > 0)
	view := control.Application{Name: a.name, State: string(state), Stopped: state == revision.Stopped}
	view.Starting = a.run == confirming && a.Active != nil
	view.AwaitsData = a.run == awaitingData
	view.PausedByOwner = a.PausedByOwner
	if a.IsRenaming() {
		view.RenameOf = a.Rename.From
	}
	files := filesOf(a.allDocuments())
	if a.source != nil {
		files.Insert(a.source.Invalid...)
		view.Pending = a.source.Settling || (state == revision.Good && a.progress.Applying)
	}
	view.Files = sets.List(files)
	view.Namespaces = namespacesOf(slices.Concat(a.allDocuments(), a.documents(), a.objects))
	view.DesiredImages = a.desiredImages()

	switch {
	case state == revision.Paused && f.Stopping:
		view.Message = errStopping.Error()
	case state == revision.Held && f.Invalid:
		view.Message = a.source.Invalid[0] + " is invalid"
	case state == revision.Held:
		view.Message = a.forward.problems()[0].Summary()
	case state == revision.Failed:
		view.Message = a.failureProblem("", "the revision does not work", a.Trial.Failure).Summary()
		// Failed tells the owner to act. This revision only waits for the checks of its rollback.
		if a.obstacle(f) == "" {
			view.State = string(revision.RollingBack)
			view.Pending = true
		}
	case state == revision.RolledBack:
		view.Message = a.rolledBackProblem().Summary()
	case state == revision.Checking && a.forward.isOverdue():
		view.Message = "the change is still being checked"
		if a.forward.lacksImage {
			view.Message = "the change waits until its images have been pulled"
		}
		view.Pending = true
	case state == revision.OnTrial && a.progress.Rejection != nil:
		view.Message = a.progress.Rejection.Message
		view.Pending = true
	case state == revision.OnTrial && len(a.Trial.Waits()) > 0:
		wait := a.Trial.Waits()[0]
		view.Message = strings.TrimSuffix(fmt.Sprintf("%s: %s; %s", wait.Object, wait.Message, wait.Remedy), "; ")
		view.Pending = true
	case state == revision.Checking, state == revision.OnTrial, state == revision.RollingBack:
		view.Pending = true
	}

	for _, r := range a.History {
		entry := control.Revision{Number: r.Number, Time: r.Time, Commit: r.Commit, Images: r.Images, Outcome: string(r.Outcome), Message: r.Message}
		if a.Rename != nil && a.Rename.Revision == r.Number {
			entry.Message = strings.TrimSuffix(takenAsRename(a.Rename)+"; "+r.Message, "; ")
		}
		if r.Number == a.Active.Number {
			view.Revision = r.Number
			if good := a.LastGood(); good != nil {
				view.LastGood = good.Number
			}
			entry.Images = a.Active.Images // with the digests that were learnt since
			entry.Commit = a.Active.Commit
			if r.Outcome == revision.Failed && view.State == string(revision.RollingBack) {
				entry.Outcome = view.State
			}
		}
		view.History = append(view.History, entry)
	}
	for _, m := range a.Merges {
		view.Merges = append(view.Merges, control.Merge{Application: m.Application, Time: m.Time})
	}
	if state == revision.Paused {
		view.StoppedWorkloads, view.StoppedServices = a.stoppedObjects()
	}
	view.Outdated = a.outdatedConfig()
	a.describeStart(&view)
	describeObjects(&view, a.objects)
	view.HostVolumes = a.hostVolumes()
	return view
}

// namespacesOf returns [control.Application.Namespaces].
func namespacesOf(docs []manifest.Document) []string {
	namespaces := sets.New[string]()
	for _, d := range docs {
		switch {
		case helmchart.IsChart(d):
			namespaces.Insert(helmchart.Release(d).Namespace)
		case helmchart.IsDocument(d): // It configures a chart.
		case d.Key.Group == "" && d.Key.Kind == "Namespace":
			namespaces.Insert(d.Key.Name)
		default:
			namespaces.Insert(d.Key.Namespace)
		}
	}
	return sets.List(namespaces.Delete(""))
}

// hostVolumes returns the hostPath volumes of the workloads, with their annotations for backups.
func (a *application) hostVolumes() (volumes []hostvolume.Volume) {
	annotations := map[string]map[string]string{} // by release
	for _, d := range a.documents() {
		if helmchart.IsChart(d) {
			annotations[helmchart.Release(d).String()] = d.Meta().GetAnnotations()
		}
	}
	for _, d := range a.objects {
		if pod, _ := d.Pod(); pod != nil && rollout.IsWorkload(d.Key) {
			volumes = append(volumes, hostvolume.OfChart(annotations[a.releaseOf[d.Key]], pod.Annotations, pod.Spec)...)
		}
	}
	return volumes
}

// describeObjects adds what an application runs, stores and serves.
func describeObjects(view *control.Application, objects []manifest.Document) {
	claims := rollout.ClaimsOf(objects)
	hosts, hostPaths := sets.New[string](), sets.New[string]()
	for _, d := range objects {
		if rollout.IsWorkload(d.Key) {
			view.Workloads = append(view.Workloads, rollout.ObjectOf(d.Key))
			hostPaths.Insert(rollout.HostPathsOf(d)...)
			view.Mounts = append(view.Mounts, control.MountsOf(d.Key.Namespace, rollout.SpecsOf(d)...)...)
			if template, _ := workload.Template(d.Object); template != nil && !rollout.IsJob(d.Key) && !podsecurity.MeetsBaseline(template) {
				view.Privileged = append(view.Privileged, rollout.ObjectOf(d.Key))
			}
		}

		switch obj := d.Object.(type) {
		case *v1.Service:
			view.Services = append(view.Services, rollout.ObjectOf(d.Key))
		case *v1.PersistentVolumeClaim:
			claims.Insert(d.Key)
		case *networkingv1.Ingress:
			for _, rule := range obj.Spec.Rules {
				hosts.Insert(rule.Host)
			}
		case *unstructured.Unstructured:
			if route.Is(d.Key.Group, d.Key.Kind) {
				hosts.Insert(route.Parse(d.Written).Hosts...)
			}
		}
	}

	for key := range claims {
		view.Claims = append(view.Claims, key.Namespace+"/"+key.Name)
	}
	slices.Sort(view.Claims)
	view.Hosts = sets.List(hosts.Delete(""))
	view.HostPaths = sets.List(hostPaths)
}
