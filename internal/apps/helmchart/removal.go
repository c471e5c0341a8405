package helmchart

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
)

// hookAttempts is how often a removal is attempted before its hooks are skipped.
const hookAttempts = 2

// A departure caches the facts that the removal of a release depends on, so that its last revision is read only once.
type departure struct {
	// revision is the number of the revision that was read. It is 0 before the first read.
	revision int
	// chart is the name of the revision's chart.
	chart                           string
	hasDeleteHooks, hasInstallHooks bool
}

func (d *departure) load(ctx context.Context, op *operation) error {
	last := op.history.last()
	if d.revision == last.number {
		return nil
	}
	c, err := op.contentOf(ctx, last)
	if err != nil {
		return err
	}
	*d = departure{
		revision:        last.number,
		chart:           c.Chart.Metadata.Name,
		hasDeleteHooks:  slices.ContainsFunc(c.Hooks, hook.runsAtRemoval),
		hasInstallHooks: slices.ContainsFunc(c.Hooks, hook.runsOnlyAtInstallation),
	}
	return nil
}

// uninstall deletes the objects of the release and the Jobs of its hooks. It leaves the history, from
// which the release can be restored. It continues a removal that was interrupted at any point.
func (o *operation) uninstall(ctx context.Context) error {
	last := o.history.last()
	deletion, err := o.deletion(ctx)
	if err != nil {
		return err
	}

	// Helm is about to overwrite the status, which shows whether the release can be restored.
	if last.status != statusUninstalling && last.status != statusUninstalled {
		labels := map[string]any{restorableLabel: strconv.FormatBool(o.restorable)}
		if err := o.patchRevision(ctx, o.release.Namespace, last, labels, nil); err != nil {
			return err
		}
	}

	if last.status != statusUninstalled {
		noHooks := o.step == stepClear || o.failures >= hookAttempts
		if err := o.changeRelease(ctx, "uninstall", o.release.Name, "--keep-history", "--ignore-not-found", fmt.Sprint("--no-hooks=", noHooks)); err != nil {
			return err
		}
	}

	if err := o.deleteHookTasks(ctx, deletion); err != nil {
		return err
	}

	// The annotation marks the removal as complete. A restore checks that the listed claims still exist.
	annotations := map[string]any{removedAnnotation: strings.Join(deletion.Claims, ",")}
	return o.patchRevision(ctx, o.release.Namespace, last, nil, annotations)
}

// restore creates the objects of an uninstalled release again as they were, and runs no hook. If a claim has
// been deleted since, or an object has a new owner, the old release cannot work. Then restore deletes the
// history instead, so that the next step is an installation.
func (o *operation) restore(ctx context.Context) error {
	last := o.history.last()
	c, err := o.contentOf(ctx, last)
	if err != nil {
		return err
	}

	keys, err := c.keys(o.release.Namespace)
	if err != nil {
		return err
	}

	inventory, err := o.cfg.Applier.InspectRelease(ctx, o.release, keys)
	if err != nil {
		return err
	}

	hasClaims, err := o.hasClaims(ctx, last.retainedClaims)
	if err != nil {
		return err
	}
	if !hasClaims || len(inventory.Foreign) > 0 {
		return o.deleteRevisions(ctx, o.history)
	}
	if len(inventory.Terminating) > 0 {
		return applier.TerminatingError(inventory.Terminating[0].String())
	}

	// A post-upgrade hook usually writes the CA bundle into a webhook, and a restore runs no hooks.
	// A digest that matches no document causes an upgrade after the restore, which runs the hook.
	if slices.ContainsFunc(keys, applier.HasCABundles) && slices.ContainsFunc(c.Hooks, hook.followsUpgrade) {
		if err := o.patchRevision(ctx, o.release.Namespace, last, map[string]any{digestLabel: "restored"}, nil); err != nil {
			return err
		}
	}

	cause := o.changeRelease(ctx, "rollback", o.release.Name, strconv.Itoa(last.number), "--no-hooks", maxHistory)
	if cause == nil || ctx.Err() != nil {
		return cause
	}
	if err := o.forgetFailedRestore(ctx); err != nil {
		return err
	}
	return cause
}

// forgetFailedRestore returns the history to its state before a failed restore, so that the next step is
// another restore.
func (o *operation) forgetFailedRestore(ctx context.Context) error {
	failed, exists, err := o.newRevision(ctx)
	if err != nil || !exists {
		return err
	}
	last := o.history.last()
	labels := map[string]any{"status": statusUninstalled}
	annotations := map[string]any{removedAnnotation: last.retainedClaims}
	if err := o.patchRevision(ctx, o.release.Namespace, last, labels, annotations); err != nil {
		return err
	}
	return o.deleteRevisions(ctx, history{failed})
}

// hasClaims reports whether all claims of a comma-separated list exist, and are not being deleted.
func (o *operation) hasClaims(ctx context.Context, list string) (bool, error) {
	for entry := range strings.SplitSeq(list, ",") {
		namespace, name, ok := strings.Cut(entry, "/")
		if !ok {
			continue
		}
		claim, err := o.core.PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			return false, nil
		case err != nil:
			return false, fmt.Errorf("get claim %s: %w", entry, err)
		case claim.DeletionTimestamp != nil:
			return false, nil
		}
	}
	return true, nil
}
