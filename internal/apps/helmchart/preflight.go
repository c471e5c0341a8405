package helmchart

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A blockedError is why an upgrade has not been started. Its problem is about one of the release's objects.
type blockedError struct{ problem manifest.Problem }

func (e *blockedError) Error() string {
	p := e.problem
	if p.Field == "" {
		return fmt.Sprintf("%s: %s", p.Object, p.Message)
	}
	return fmt.Sprintf("%s: %s: %s", p.Object, p.Field, p.Message)
}

// isGuarded reports whether the upgrades of a chart follow the rules of package rollout. Otherwise an
// upgrade is not checked, and is always rolled back when Helm fails or its pods miss the timeout.
func (c *Controller) isGuarded(ch *chart) bool {
	return c.cfg.Automatic || ch.policy() != rollout.IfSafe
}

// isBlockedByImmutable reports whether the desired version has failed on an immutable field. lastErr is the
// error of the last operation, or nil.
func (o *operation) isBlockedByImmutable(lastErr error) bool {
	if blocked, ok := errors.AsType[*blockedError](lastErr); ok {
		return applier.MentionsImmutable(blocked.problem.Message)
	}
	f := o.history.last().failure
	return f.Digest == o.values.digest && applier.MentionsImmutable(f.Message)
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

	// A simultaneous edit of another file is checked against the workloads of the new version, because it may
	// provide what the new version needs and remove what only the old version needs.
	o.workloads.setPlanned(o.release, edit.After)
	if !rollout.SkipsPreflight([]manifest.Document{o.chart.doc}) {
		if err := o.preflight(ctx, o.withOthers(edit), after); err != nil {
			return nil, err
		}
	}

	// The last good version may still be starting after a rollback.
	corrects := o.history.obstacle() != "" || o.history.last().failure.RolledBack
	return o.cfg.Cluster.Begin(ctx, edit, rollout.Start{Corrects: corrects, Repeated: o.repeatsUpgrade()})
}

// repeatsUpgrade reports whether an earlier attempt may have applied a part of the upgrade.
func (o *operation) repeatsUpgrade() bool {
	last := o.history.last()
	isUnfinished := last.failure == failure{} || last.failure.Passing
	hasFailedPartway := last.status == statusFailed && isUnfinished
	return hasFailedPartway || o.previousStep == stepDiscard
}

// render returns the revision that an installation or an upgrade would create.
func (o *operation) render(ctx context.Context, args []string) (content, error) {
	var out bytes.Buffer
	o.stdout = &out
	defer func() { o.stdout = nil }()
	if err := o.changeRelease(ctx, slices.Concat(args, []string{"--dry-run=server", "--output=json"})...); err != nil {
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

// withOthers adds the files' documents and the other releases' workloads to an edit.
func (o *operation) withOthers(edit rollout.Edit) rollout.Edit {
	edit.Others = slices.Concat(o.desired.Load().others, o.workloads.except(o.release))
	return edit
}

// helmCluster returns the cluster with a dry run that suits Helm's edits. The dry run merges fields differently
// from Helm, so it may reject an object that Helm can apply. Only two kinds of rejection are certain and
// count: an immutable field, and an unreachable webhook.
func (o *operation) helmCluster() *rollout.Cluster {
	// A half-upgraded release does not wait for a webhook, because the webhook may be its own broken one.
	isIntact := o.history.last().status == statusDeployed && o.history.obstacle() == ""
	awaitsWebhooks := o.step == stepUpgrade && isIntact
	cluster := *o.cfg.Cluster
	cluster.DryRun = func(ctx context.Context, edits []manifest.Edit) ([]applier.Rejection, error) {
		rejected, err := o.cfg.Cluster.DryRun(ctx, edits)
		isUncertain := func(r applier.Rejection) bool {
			isAwaited := awaitsWebhooks && transientMessage.MatchString(r.Problems[0].Message)
			return !r.Immutable && !isAwaited
		}
		return slices.DeleteFunc(rejected, isUncertain), err
	}
	return &cluster
}

// preflight returns a blockedError if the upgrade cannot work. Helm applies a release as a whole, so a check
// is skipped if a part of the release may provide what it looks for.
func (o *operation) preflight(ctx context.Context, edit rollout.Edit, after content) error {
	cluster := o.helmCluster()
	findings, err := cluster.Preflight(ctx, edit, nil)
	if err != nil {
		return err
	}

	hasHooks := slices.ContainsFunc(after.Hooks, hook.precedesUpgrade)
	hasProducers := slices.ContainsFunc(edit.Added(), isCustomResource) || len(findings.Prerequisites) > 0
	mayProvideMissing := hasHooks || hasProducers
	if findings.Blocked() && !mayProvideMissing {
		return &blockedError{findings.Problems()[0]}
	}
	// The pull may need credentials that only the upgrade itself applies.
	if len(findings.Prerequisites) > 0 || slices.ContainsFunc(edit.Added(), isPullSecret) {
		return nil
	}

	if problem := cluster.Pull(ctx, findings.Images); problem != nil {
		return &blockedError{*problem}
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
