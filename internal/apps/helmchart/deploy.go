package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// maxTransientAttempts is how often an upgrade may fail with a transient error while its workloads are not
// ready. These attempts take about 90 s. After that, the new version is probably the cause. For example, an
// unreachable webhook may be part of the release.
const maxTransientAttempts = 6

// transientMessage matches the messages of transient errors, which say nothing about the chart or its values.
var transientMessage = regexp.MustCompile(`failed calling webhook|conversion webhook for|currently unable to handle the request|` +
	`too many requests|the object has been modified|is being deleted|is being terminated|etcdserver:|no matches for kind`)

// install installs the release. It uses client-side apply, which most charts are written for.
func (o *operation) install(ctx context.Context) error {
	args, err := o.deployArgs(ctx, originCreated, "install", "--replace", "--server-side=false", fmt.Sprint("--create-namespace=", o.chart.spec.CreateNamespace))
	if err != nil {
		return err
	}
	if err := o.classifySecrets(ctx, args); err != nil {
		return err
	}

	cause := o.changeRelease(ctx, args...)
	if cause == nil || ctx.Err() != nil {
		return cause
	}

	f := o.failureOf(ctx, cause)
	cause = o.record(ctx, f, cause)
	// Helm does not limit the history of an installation, so the records of the earlier failures are deleted.
	if errors.Is(cause, errRecorded) {
		if err := o.deleteRevisions(ctx, o.history); err != nil {
			return err
		}
	}
	return cause
}

// upgrade upgrades the release with the method that it was installed with. Helm does not wait for
// readiness, because the pods may wait for a post-upgrade hook. The next step watches the rollout.
func (o *operation) upgrade(ctx context.Context) error {
	last := o.history.last()
	args, err := o.deployArgs(ctx, cmp.Or(last.origin, originAdopted), "upgrade", "--reset-values", maxHistory)
	if err != nil {
		return err
	}

	// The rollout of a watched upgrade must prove itself in stepProve, or it fails.
	isWatched := o.chart.waits() && o.history.lastGood().number > 0
	var trial *rollout.Trial
	if o.isGuarded(o.chart) {
		trial, err = o.prepare(ctx, args)
		if err != nil {
			return err
		}
		canFail := trial != nil && trial.CanFail()
		isWatched = isWatched && canFail
	}

	if last.status == statusFailed && last.failure.Obstacle != "" {
		if err := o.adoptFailed(ctx); err != nil {
			return err
		}
	}

	replaces := "null" // removes the label
	if isWatched {
		replaces = strconv.Itoa(o.history.lastGood().number)
	}

	cause := o.changeRelease(ctx, append(args, "--labels="+replacesLabel+"="+replaces)...)
	switch {
	case ctx.Err() != nil:
		return cause
	case cause != nil:
		return o.recordFailedUpgrade(ctx, cause)
	case isWatched:
		return o.recordUnproved(ctx, trial)
	default:
		return nil
	}
}

// deployArgs downloads the chart, and completes the arguments of an installation or an upgrade. origin is
// the value of originLabel.
func (o *operation) deployArgs(ctx context.Context, origin string, command ...string) ([]string, error) {
	if err := o.checkNamespace(ctx); err != nil {
		return nil, err
	}
	archive, err := o.fetch(ctx)
	if err != nil {
		return nil, err
	}
	labels := fmt.Sprintf("--labels=%s=%s,%s=%s", originLabel, origin, digestLabel, o.values.digest)
	if applier.Exempt(o.chart.doc.Meta()) {
		labels += "," + exemptLabel + "=false" // as with the prune annotation, "false" means exempt
	}
	spec := &o.chart.spec
	args := []string{o.release.Name, archive, labels, fmt.Sprint("--take-ownership=", spec.TakeOwnership)}
	applyFlags := o.chart.applyFlags(o.step == stepInstall)
	valueFlags := o.valueFlags(o.values, spec.Set)
	return slices.Concat(command, args, applyFlags, valueFlags), nil
}

func (o *operation) checkNamespace(ctx context.Context) error {
	_, err := o.core.Namespaces().Get(ctx, o.release.Namespace, metav1.GetOptions{})
	switch {
	case !apierrors.IsNotFound(err):
		return err
	case o.chart.spec.CreateNamespace:
		return nil
	default:
		return &fieldError{
			field:   "spec.targetNamespace",
			message: "namespace " + o.release.Namespace + " does not exist",
			hint:    "set spec.createNamespace to true",
			missing: true,
		}
	}
}

// earlierAttempts returns how often the desired version has failed before.
func (o *operation) earlierAttempts() int {
	if f := o.history.last().failure; f.Digest == o.values.digest {
		return f.Attempts
	}
	return 0
}

// failureOf describes the error of an installation or an upgrade.
func (o *operation) failureOf(ctx context.Context, cause error) failure {
	f := failure{
		Digest:   o.values.digest,
		Attempts: o.earlierAttempts() + 1,
		Message:  fmt.Sprintf("the %s failed: %s", o.step.noun(), cause),
		Passing:  transientMessage.MatchString(cause.Error()),
	}
	if found := o.failedHook(ctx); found != nil {
		f.Message = fmt.Sprintf("the %s failed: the hook %s did not succeed: %s", o.step.noun(), found.Object, found.Message)
		f.Log = found.Log
	}
	return f
}

func (o *operation) recordFailedUpgrade(ctx context.Context, cause error) error {
	f := o.failureOf(ctx, cause)
	if f.Passing && f.Attempts > maxTransientAttempts {
		isReady, err := o.isNewRevisionReady(ctx)
		if err != nil {
			return err
		}
		f.Passing = isReady
	}
	// Helm has rewritten the Secret of the deployed revision, which drops the record of its failure.
	// The new revision carries that record from now on.
	if obstacle := o.history.obstacle(); obstacle != "" {
		f.Obstacle = obstacle
		f.LastGood = o.history.lastGood().number
	}
	return o.record(ctx, f, cause)
}

// adoptFailed turns a failed revision that was not rolled back into the deployed revision. No object changes.
// Helm computes an upgrade from the deployed revision, and would otherwise leave in place the fields and
// objects that only the failed revision has.
func (o *operation) adoptFailed(ctx context.Context) error {
	last := o.history.last()
	failed, err := o.contentOf(ctx, last)
	if err != nil || !failed.wasApplied() {
		return err
	}

	f := last.failure
	f.LastGood = o.history.lastGood().number
	f.Unfinished = true
	err = o.changeRelease(ctx, "rollback", o.release.Name, strconv.Itoa(last.number), "--no-hooks", maxHistory)
	if err != nil {
		// The API may reject the objects of the failed revision. The upgrade may correct them, so it continues.
		o.cfg.Log.Warn("cannot make the failed revision the base of an upgrade", "name", o.release.String(), "err", err)
	}

	if err := o.record(ctx, f, nil); err != nil {
		return err
	}
	o.history, err = o.reread(ctx)
	return err
}
