package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// install installs the release. It uses client-side apply, which most charts are written for.
func (o *operation) install(ctx context.Context) error {
	if err := o.checkNamespace(ctx); err != nil {
		return err
	}
	args, err := o.deployArgs(ctx, originCreated, "install", "--replace", "--server-side=false", fmt.Sprint("--create-namespace=", o.chart.spec.CreateNamespace))
	if err != nil {
		return err
	}
	if o.passwords, err = o.findPasswords(ctx, args); err != nil {
		return err
	}

	cause := o.attempt(ctx, args...)
	// Helm does not limit the history of an installation, so the records of the earlier failures are deleted.
	if errors.Is(cause, errRecorded) {
		if err := o.deleteRevisions(ctx, o.history); err != nil {
			return err
		}
	}
	return cause
}

// upgrade upgrades the release with the method that it was installed with. Helm does not wait for
// readiness, because the pods may wait for a post-upgrade hook.
func (o *operation) upgrade(ctx context.Context) error {
	last := o.history.last()
	args, err := o.deployArgs(ctx, cmp.Or(last.origin, originAdopted), "upgrade", "--reset-values", maxHistory)
	if err != nil {
		return err
	}
	if last.status != statusDeployed && last.digest != o.goal.Digest && o.history.wasDeployed() {
		if err := o.adoptUnfinished(ctx); err != nil {
			return err
		}
	}
	if o.passwords, err = o.findPasswords(ctx, args); err != nil {
		return err
	}
	return o.deploy(ctx, args...)
}

// rollback returns to the revision that has the goal's digest. That is the deployed one if it has drifted.
func (o *operation) rollback(ctx context.Context) error {
	target := o.goal.target(o.history)
	args := []string{"rollback", o.release.Name, strconv.Itoa(target), maxHistory}
	if last := o.history.last(); target == last.number {
		c, err := o.contentOf(ctx, last)
		if err != nil {
			return err
		}
		args = append(args, "--no-hooks", fmt.Sprint("--force-conflicts=", c.isServerSide()))
	}
	return o.deploy(ctx, args...)
}

// deploy runs an upgrade or a rollback.
func (o *operation) deploy(ctx context.Context, args ...string) error {
	if o.history.last().digest != o.goal.Digest {
		for _, key := range o.goal.Replaced {
			if err := o.cfg.Applier.Delete(ctx, key); err != nil {
				return err
			}
		}
	}

	return o.attempt(ctx, args...)
}

// attempt runs a Helm command that creates a revision, and records its failure.
func (o *operation) attempt(ctx context.Context, args ...string) error {
	cause := o.changeRelease(ctx, args...)
	if cause == nil || ctx.Err() != nil {
		return cause
	}
	return o.record(ctx, o.failureOf(ctx, cause), cause)
}

// deployArgs downloads the chart, and completes the arguments of an installation or an upgrade. origin is
// the value of originLabel.
func (o *operation) deployArgs(ctx context.Context, origin string, command ...string) ([]string, error) {
	archive, err := o.fetch(ctx)
	if err != nil {
		return nil, err
	}
	digest, pin := SplitPin(o.values.digest)
	labels := fmt.Sprintf("--labels=%s=%s,%s=%s,%s=%s", originLabel, origin, digestLabel, digest, pinLabel, strings.ReplaceAll(pin, "+", "_"))
	labels += "," + schemaLabel + "=" // Helm would copy that of the last revision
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
	_, isDefined := rollout.Find(o.unapplied, manifest.Key{Kind: "Namespace", Name: o.release.Namespace})
	_, err := o.core.Namespaces().Get(ctx, o.release.Namespace, metav1.GetOptions{})
	switch {
	case !apierrors.IsNotFound(err):
		return err
	case o.chart.spec.CreateNamespace, isDefined:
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

// failureOf describes the error of the operation's Helm command.
func (o *operation) failureOf(ctx context.Context, cause error) failure {
	f := failure{
		Digest:   o.goal.Digest,
		Attempts: 1,
		Message:  fmt.Sprintf("the %s failed: %s", o.step.noun(), cause),
		Passing:  applier.IsTransient(cause.Error()),
		Masked:   true,
	}
	if earlier := o.history.last().failure; earlier.Digest == f.Digest {
		f.Attempts += earlier.Attempts
	}
	if found := o.failedHook(ctx); found != nil {
		f.Message = fmt.Sprintf("the %s failed: the hook %s did not succeed: %s", o.step.noun(), found.Object, o.masker.Text(found.Message))
		f.Log = found.Log
		f.Log.Tail = o.masker.Text(f.Log.Tail)
	}
	return f
}

// adoptUnfinished turns a failed or interrupted revision into the deployed revision, if it has changed objects.
// Helm computes an upgrade from the deployed revision, and would otherwise leave in place the fields and
// objects that only the unfinished revision has. A revision from before the release's adoption is not the node's
// own, and is never applied.
func (o *operation) adoptUnfinished(ctx context.Context) error {
	last := o.history.last()
	unfinished, err := o.contentOf(ctx, last)
	if err != nil {
		return err
	}

	switch {
	case last.origin != "" && unfinished.wasApplied():
		if err := o.changeRelease(ctx, "rollback", o.release.Name, strconv.Itoa(last.number), "--no-hooks", maxHistory); err != nil {
			// The API may reject the objects of that revision. The upgrade may correct them, so it continues.
			o.cfg.Log.Warn("cannot make the failed revision the base of an upgrade", "name", o.release.String(), "err", err)
		}
		err = o.record(ctx, failure{Digest: last.digest, Unfinished: true}, nil)
	case last.isPending():
		err = o.deleteRevisions(ctx, history{last})
	}
	if err != nil {
		return err
	}

	o.history, err = o.reread(ctx)
	return err
}
