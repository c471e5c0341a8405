package helmchart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

const (
	maxHistory = "--history-max=10"
	// hookAttempts is how often a removal is attempted before its hooks are skipped.
	hookAttempts = 2
)

// errRecorded marks a failure that is recorded in a revision, from where it is reported.
var errRecorded = errors.New("the revision failed")

// A fieldError is an error that one field of a HelmChart causes.
type fieldError struct {
	field, message, hint string
	// missing is set for an object that may be applied in a moment.
	missing bool
}

func (e *fieldError) Error() string { return e.field + ": " + e.message }

// referenceError describes a failure to get the object that a field names.
func referenceError(field, kind, namespace, name string, err error) error {
	if !apierrors.IsNotFound(err) {
		return fmt.Errorf("get %s %s/%s: %w", kind, namespace, name, err)
	}
	return &fieldError{field, fmt.Sprintf("%s %s/%s does not exist", kind, namespace, name), "create it in the namespace of the HelmChart", true}
}

// An operation takes one step for one release.
type operation struct {
	*Controller
	workspace

	step     step
	previous step // the last one that has succeeded
	planned  time.Time
	release  types.NamespacedName
	history  history
	chart    *chart // nil if the release has no document
	values   values
	failures int // of the directly preceding operations
}

// run takes the step.
func (o *operation) run(ctx context.Context) (err error) {
	if o.step == stepDiscard {
		return o.secrets.Namespace(o.release.Namespace).Delete(ctx, o.history.last().secret, metav1.DeleteOptions{})
	}
	if o.step == stepProve {
		return o.prove(ctx)
	}
	if o.program, err = o.cfg.FindHelm(); err != nil {
		return err
	}
	if err := os.MkdirAll(o.cfg.WorkDir, 0o700); err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp(o.cfg.WorkDir, ""); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(o.dir)) }()

	switch o.step {
	case stepInstall, stepUpgrade:
		return o.deploy(ctx)
	case stepRollback:
		return o.rollback(ctx)
	default:
		noHooks := o.step == stepClear || o.failures >= hookAttempts
		return o.change(ctx, "uninstall", o.release.Name, "--ignore-not-found", fmt.Sprint("--no-hooks=", noHooks))
	}
}

// deploy installs or upgrades the release. Only an upgrade waits for readiness,
// because only it has something to return to. An installation uses client-side apply,
// which most charts are written for, and an upgrade the method of the release.
func (o *operation) deploy(ctx context.Context) error {
	spec, last := &o.chart.spec, o.history.last()
	if err := o.checkNamespace(ctx); err != nil {
		return err
	}
	archive, err := o.fetch(ctx)
	if err != nil {
		return err
	}
	args := []string{"install", "--replace", "--server-side=false", fmt.Sprint("--create-namespace=", spec.CreateNamespace)}
	origin := originCreated
	if o.step == stepUpgrade {
		args = []string{"upgrade", "--reset-values", maxHistory}
		if o.chart.waits() {
			args = append(args, "--wait=legacy") // it polls, so the guard can hide retained hooks from it
		}
		origin = cmp.Or(last.origin, originAdopted)
	}
	labels := fmt.Sprintf("--labels=%s=%s,%s=%s", originLabel, origin, digestLabel, o.values.digest)
	if applier.Exempt(o.chart.doc.Meta()) {
		labels += "," + exemptLabel + "=false"
	}
	args = append(args, o.release.Name, archive, labels, fmt.Sprint("--take-ownership=", spec.TakeOwnership))
	args = append(args, o.chart.applyFlags(o.step == stepInstall)...)
	args = append(args, o.valueFlags(o.values, spec.Set)...)

	var trial *rollout.Trial
	if o.step == stepUpgrade && o.isGuarded(o.chart) {
		trial, err = o.prepare(ctx, args)
		if err != nil {
			return err
		}
	}
	if o.step == stepUpgrade && last.status == statusFailed && last.failure.Obstacle != "" {
		if err := o.adoptFailed(ctx); err != nil {
			return err
		}
	}
	found, err := o.changeOnTrial(ctx, trial, args)
	earlierAttempts := 0
	if last.failure.Digest == o.values.digest {
		earlierAttempts = last.failure.Attempts
	}
	isWatched := trial != nil && trial.CanFail() && o.chart.waits()
	if err == nil && isWatched {
		unproved := failure{Replaces: o.history.lastGood().number, Attempts: earlierAttempts, Inherited: o.history.obstacle()}
		return o.record(ctx, unproved, nil)
	}
	if err == nil || ctx.Err() != nil {
		return err
	}

	f := failure{Digest: o.values.digest, Attempts: earlierAttempts + 1, Message: fmt.Sprintf("the %s failed: %s", o.step.noun(), o.explain(err))}
	// Helm has rewritten the Secret of the deployed revision, without the record that it had failed.
	if obstacle := o.history.obstacle(); obstacle != "" {
		f.Obstacle = obstacle
		f.LastGood = o.history.lastGood().number
	}
	if found != nil {
		f.Message = fmt.Sprintf("%s: %s", found.Object, found.Message)
		f.Log = found.Log
		err = errors.New(f.Message)
	}
	return o.record(ctx, f, err)
}

// explain replaces the message with which Helm ends its wait for readiness.
func (o *operation) explain(err error) string {
	if strings.HasSuffix(err.Error(), context.DeadlineExceeded.Error()) && !strings.Contains(err.Error(), "hook") {
		return fmt.Sprintf("its objects were not ready after %v (spec.timeout)", o.chart.timeout())
	}
	return err.Error()
}

func (o *operation) checkNamespace(ctx context.Context) error {
	_, err := o.core.Namespaces().Get(ctx, o.release.Namespace, metav1.GetOptions{})
	switch {
	case !apierrors.IsNotFound(err):
		return err
	case o.chart.spec.CreateNamespace:
		return nil
	default:
		return &fieldError{"spec.targetNamespace", "namespace " + o.release.Namespace + " does not exist", "set spec.createNamespace to true", true}
	}
}

// rollback returns to the last good revision, and passes the failure on to the new one. If there is an
// obstacle, it only records that.
func (o *operation) rollback(ctx context.Context) error {
	last, good := o.history.last(), o.history.lastGood()
	f := last.failure
	obstacle, err := o.obstacle(ctx)
	if err != nil {
		return err
	}
	if obstacle != "" {
		o.cfg.Log.Error("an upgrade has failed, and is not rolled back", "name", o.release.String(), "detail", obstacle)
		if f == (failure{}) {
			f = failure{Digest: last.digest, Message: "the upgrade was interrupted"}
		}
		f.Obstacle = obstacle
		return o.mark(ctx, o.release.Namespace, last, last.exempt, f)
	}

	err = o.change(ctx, "rollback", o.release.Name, strconv.Itoa(good.number), maxHistory)
	switch {
	case ctx.Err() != nil || f == failure{}:
		return err
	case err != nil:
		f.Message += "; the rollback failed too: " + err.Error()
	case o.isGuarded(o.chart):
		f.RolledBack = true
	default:
		f.Message += fmt.Sprintf("; rolled back to revision %d", good.number)
	}
	f.Obstacle = ""
	if err == nil {
		f.LastGood = 0
	}
	return o.record(ctx, f, err)
}

// record marks the revision that Helm has just created. It returns cause, which may be
// nil, and marks it with errRecorded if there is such a revision.
func (o *operation) record(ctx context.Context, f failure, cause error) error {
	all, err := o.histories(ctx, o.release.Namespace)
	last := all[o.release].last()
	if err != nil || last.number <= o.history.last().number {
		return cmp.Or(cause, err)
	}
	if err := o.mark(ctx, o.release.Namespace, last, last.exempt, f); err != nil || cause == nil {
		return errors.Join(cause, err)
	}
	return fmt.Errorf("%w: %w", errRecorded, cause)
}

// change runs a Helm command that changes the release, behind the guard.
func (o *operation) change(ctx context.Context, args ...string) error {
	claims, err := o.cfg.Pruner.ReleaseClaims(ctx, o.release)
	if err != nil {
		return fmt.Errorf("find the claims of the release: %w", err)
	}
	g := &guard{next: o.transport, pruner: o.cfg.Pruner, deletion: applier.HelmDeletion{Claims: claims, Uninstall: args[0] == "uninstall"}}
	return o.serveProxy(ctx, g, func(kubeconfig []byte) error {
		return o.helmAdopting(ctx, append(args, "--kubeconfig="+o.write(kubeconfig), "--namespace="+o.release.Namespace, "--timeout="+o.chart.timeout().String())...)
	})
}

// noun names a step in messages.
func (s step) noun() string {
	switch s {
	case stepInstall:
		return "installation"
	case stepUninstall, stepClear:
		return "removal"
	default:
		return string(s)
	}
}
