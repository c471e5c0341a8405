package helmchart

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

// A heldError is why an upgrade has not been started. The problem is that of one of the release's objects.
type heldError struct{ problem manifest.Problem }

func (e *heldError) Error() string {
	p := e.problem
	return fmt.Sprintf("%s: %s: %s", p.Object, p.Field, p.Message)
}

// isGuarded reports whether the upgrades of a chart follow the rules of package rollout. Otherwise an
// upgrade is not checked, and is always rolled back when Helm fails.
func (c *Controller) isGuarded(ch *chart) bool {
	return c.cfg.Automatic || ch.policy() != rollout.IfSafe
}

// prepare checks the upgrade that Helm's arguments describe, and pulls its images. It returns the trial
// of the upgrade, or nil if there is nothing to watch.
func (o *operation) prepare(ctx context.Context, args []string) (*rollout.Trial, error) {
	deployed, isDeployed := o.history.lastWith(statusDeployed)
	if !isDeployed {
		return nil, nil //nolint:nilnil // no version has worked
	}
	before, err := o.contentOf(ctx, deployed)
	if err != nil {
		return nil, err
	}
	after, err := o.render(ctx, args)
	if err != nil {
		return nil, err
	}
	edit, err := o.editOf(before, after)
	if err != nil {
		o.cfg.Log.Warn("cannot check an upgrade; leaving it to Helm", "name", o.release.String(), "err", err)
		return nil, nil //nolint:nilnil // Helm may know more
	}
	if !rollout.SkipsPreflight([]manifest.Document{o.chart.doc}) {
		if err := o.preflight(ctx, edit, after); err != nil {
			return nil, err
		}
	}
	// The last good version may still be starting after a rollback.
	corrects := o.history.obstacle() != "" || o.history.last().failure.RolledBack
	return o.cfg.Cluster.Begin(ctx, edit, rollout.Start{Corrects: corrects, Repeated: o.repeatsUpgrade()})
}

// repeatsUpgrade reports whether a restart or a crash of the node has interrupted the upgrade before.
func (o *operation) repeatsUpgrade() bool {
	last := o.history.last()
	wasStopped := last.status == statusFailed && last.failure == failure{}
	return wasStopped || o.previous == stepDiscard
}

// render returns the revision that an upgrade would create.
func (o *operation) render(ctx context.Context, args []string) (content, error) {
	var out bytes.Buffer
	o.stdout = &out
	defer func() { o.stdout = nil }()
	if err := o.change(ctx, slices.Concat(args, []string{"--dry-run=server", "--output=json"})...); err != nil {
		return content{}, err
	}
	var c content
	if err := json.Unmarshal(out.Bytes(), &c); err != nil {
		return content{}, fmt.Errorf("decode Helm's dry run: %w", err)
	}
	return c, nil
}

func (o *operation) editOf(before, after content) (rollout.Edit, error) {
	old, err := before.documents(o.cfg.Parser, o.chart)
	if err != nil {
		return rollout.Edit{}, err
	}
	docs, err := after.documents(o.cfg.Parser, o.chart)
	if err != nil {
		return rollout.Edit{}, err
	}
	return rollout.Edit{Before: old, After: docs}, nil
}

// preflight returns a heldError if the upgrade cannot work. Helm applies a release as a whole, so a check
// is skipped if a part of the release may provide what it looks for.
func (o *operation) preflight(ctx context.Context, edit rollout.Edit, after content) error {
	cluster := *o.cfg.Cluster
	cluster.DryRun = func(ctx context.Context, edits []manifest.Edit) ([]applier.Rejection, error) {
		// The dry run merges fields differently from Helm, so its other objections may not apply.
		rejected, err := o.cfg.Cluster.DryRun(ctx, edits)
		return slices.DeleteFunc(rejected, func(r applier.Rejection) bool { return !r.Immutable }), err
	}
	findings, err := cluster.Preflight(ctx, edit, nil)
	if err != nil {
		return err
	}

	hasHooks := slices.ContainsFunc(after.Hooks, hook.precedesUpgrade)
	hasProducers := slices.ContainsFunc(edit.Added(), isCustomResource) || len(findings.Prerequisites) > 0
	if findings.Blocked() && !hasHooks && !hasProducers {
		return &heldError{findings.Problems()[0]}
	}
	if len(findings.Prerequisites) > 0 || slices.ContainsFunc(edit.Added(), isPullSecret) {
		return nil
	}
	if problem := cluster.Pull(ctx, findings.Images); problem != nil {
		return &heldError{*problem}
	}
	return nil
}

func isCustomResource(d manifest.Document) bool {
	_, ok := d.Object.(*unstructured.Unstructured)
	return ok
}

func isPullSecret(d manifest.Document) bool {
	secret, ok := d.Object.(*corev1.Secret)
	return ok && strings.HasPrefix(string(secret.Type), "kubernetes.io/docker")
}

// changeOnTrial is change for an upgrade. It stops Helm at a conclusive failure of the trial, which may
// be nil, and returns that failure. A slow start is left to Helm's timeout.
func (o *operation) changeOnTrial(ctx context.Context, trial *rollout.Trial, args []string) (*rollout.Failure, error) {
	if trial == nil || !trial.CanFail() {
		return nil, o.change(ctx, args...)
	}
	helmCtx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- o.change(helmCtx, args...) }()

	ticker := time.NewTicker(rollout.PollInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-done:
			return nil, err
		case <-ticker.C:
		}
		verdict, err := o.cfg.Cluster.Observe(ctx, trial, false)
		if err != nil {
			o.cfg.Log.Debug("cannot observe an upgrade", "name", o.release.String(), "err", err)
			continue
		}
		if verdict == rollout.Failed && trial.Failure.Conclusive {
			stop()
			return trial.Failure, <-done
		}
	}
}

// obstacle returns why the last revision must not be rolled back without the operator, or "". It needs no
// record of the upgrade, which a crash may have interrupted.
func (o *operation) obstacle(ctx context.Context) (string, error) {
	last, good := o.history.last(), o.history.lastGood()
	isRequested := last.failure.Requested || good.digest == o.values.digest
	policy := o.chart.policy()
	if isRequested || policy == rollout.Always || !o.isGuarded(o.chart) {
		return "", nil
	}
	if earlier := o.history.obstacle(); earlier != "" {
		return earlier, nil
	}

	before, err := o.contentOf(ctx, good)
	if err != nil {
		return "", err
	}
	after, err := o.contentOf(ctx, last)
	if err != nil {
		return "", err
	}
	edit, err := o.editOf(before, after)
	if err != nil {
		return "it is unknown whether the release has data: " + err.Error(), nil
	}
	if !after.wasApplied() {
		edit.After = edit.Before
	}
	trial, err := o.cfg.Cluster.Reconstruct(ctx, edit)
	if err != nil {
		return "", err
	}
	if hook := after.startedHook(); hook != "" {
		trial.Hook = hook
	}
	obstacle := trial.Obstacle(policy, true)
	if set := shrinksDestructively(edit); set != "" && obstacle != "" {
		obstacle += ", and a rollback would DELETE the claims of the replicas that were added to " + set
	}
	return obstacle, nil
}

// shrinksDestructively names a StatefulSet that loses claims if an edit is undone, or returns "".
func shrinksDestructively(edit rollout.Edit) string {
	for _, change := range edit.Changed() {
		before, wasSet := change.Old.Object.(*appsv1.StatefulSet)
		after, isSet := change.New.Object.(*appsv1.StatefulSet)
		if !wasSet || !isSet || len(before.Spec.VolumeClaimTemplates) == 0 {
			continue
		}
		retention := before.Spec.PersistentVolumeClaimRetentionPolicy
		deletes := retention != nil && retention.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType
		if deletes && ptr.Deref(before.Spec.Replicas, 1) < ptr.Deref(after.Spec.Replicas, 1) {
			return change.New.Key.String()
		}
	}
	return ""
}

// adoptFailed makes a failed revision that was not rolled back the deployed one, which changes no object.
// Helm computes an upgrade from the deployed revision, and would otherwise leave in place the fields and
// objects that only the failed one has.
func (o *operation) adoptFailed(ctx context.Context) error {
	last := o.history.last()
	failed, err := o.contentOf(ctx, last)
	if err != nil || !failed.wasApplied() {
		return err
	}
	f := last.failure
	f.LastGood = o.history.lastGood().number
	err = o.change(ctx, "rollback", o.release.Name, strconv.Itoa(last.number), "--no-hooks", maxHistory)
	if err != nil {
		// The API may reject the failed revision, and the upgrade is what corrects that.
		o.cfg.Log.Warn("cannot make the failed revision the base of an upgrade", "name", o.release.String(), "err", err)
	}
	if err := o.record(ctx, f, nil); err != nil {
		return err
	}
	all, err := o.histories(ctx, o.release.Namespace)
	if err != nil {
		return err
	}
	o.history = all[o.release]
	return nil
}

// Rollback requests the rollback of the failed releases of a file that the node does not roll back by
// itself, and reports whether there are any. It is safe for concurrent use.
func (c *Controller) Rollback(ctx context.Context, file string) (bool, error) {
	desired := c.desired.Load()
	if desired == nil {
		return false, nil
	}
	requested := false
	for release, ch := range desired.charts {
		if ch.doc.File != file {
			continue
		}
		all, err := c.histories(ctx, release.Namespace)
		if err != nil {
			return requested, err
		}
		last := all[release].last()
		f := last.failure
		if f.Obstacle == "" {
			continue
		}
		f.Obstacle = ""
		f.Requested = true
		if err := c.mark(ctx, release.Namespace, last, last.exempt, f); err != nil {
			return requested, err
		}
		requested = true
		c.changed.Notify()
	}
	return requested, nil
}
