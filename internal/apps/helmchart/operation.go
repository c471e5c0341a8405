package helmchart

import (
	"context"
	"errors"
	"fmt"
	"os"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const maxHistory = "--history-max=10"

// errRecorded marks a failure that is recorded in a revision, from where it is reported.
var errRecorded = errors.New("the revision failed")

// A fieldError is an error that one field of a HelmChart causes.
type fieldError struct {
	field, message string
	hint           shellword.Remedy
	// missing is set for an object that may be applied in a moment.
	missing bool
}

func (e *fieldError) Error() string { return e.field + ": " + e.message }

// referenceError describes a failure to get the object that a field names.
func referenceError(field, kind, namespace, name string, err error) error {
	if !apierrors.IsNotFound(err) {
		return fmt.Errorf("get %s %s/%s: %w", kind, namespace, name, err)
	}
	return &fieldError{
		field:   field,
		message: fmt.Sprintf("%s %s/%s does not exist", kind, namespace, name),
		hint:    "create it in the namespace of the HelmChart",
		missing: true,
	}
}

func missingKeyError(field, namespace, secret, key string) error {
	return &fieldError{field: field, message: fmt.Sprintf("Secret %s/%s has no key %q", namespace, secret, key), hint: "add the key"}
}

// An operation carries out one [step], such as an upgrade, for one release.
type operation struct {
	*Controller
	workspace

	step    step
	goal    goal
	release types.NamespacedName
	history history
	chart   *chart // nil if the release has no document
	values  values
	// unapplied are documents that take precedence over the API; see [Controller.preview].
	unapplied []manifest.Document
	// failures counts the consecutive failed operations before this operation.
	failures int
	// isRepeating is set if the preceding step has discarded an interrupted revision of the same version.
	isRepeating bool
	// passwords are the generated values that an installation or an upgrade retains.
	passwords secretValues
	// restorable is set for a removal that the return of the document can undo.
	restorable bool

	// guard belongs to the last Helm command that has accessed the API.
	guard *guard
}

// run takes the step.
func (o *operation) run(ctx context.Context) (err error) {
	if o.step == stepPurge {
		return o.deleteRevisions(ctx, o.history)
	}
	if err := o.awaitHooks(ctx); err != nil {
		return err
	}

	if o.step == stepDiscard {
		return o.deleteRevisions(ctx, history{o.history.last()})
	}

	if err := o.createWorkspace(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(o.dir)) }()
	switch o.step {
	case stepInstall:
		return o.install(ctx)
	case stepUpgrade:
		return o.upgrade(ctx)
	case stepRollback:
		return o.rollback(ctx)
	case stepRestore:
		return o.restore(ctx)
	default:
		return o.uninstall(ctx)
	}
}

func (o *operation) createWorkspace() error {
	o.masker = o.newMasker()

	var err error
	o.program, err = o.cfg.FindHelm()
	if err != nil {
		return err
	}
	o.cleanWorkDir.Do(o.removeWorkDir)
	if err := os.MkdirAll(o.cfg.WorkDir, 0o700); err != nil {
		return err
	}
	o.dir, err = os.MkdirTemp(o.cfg.WorkDir, "")
	return err
}

// deleteRevisions deletes the Secrets of revisions, oldest first, and changes none of the release's objects.
func (o *operation) deleteRevisions(ctx context.Context, revisions history) error {
	for _, r := range revisions {
		err := o.secrets.Namespace(o.release.Namespace).Delete(ctx, r.secret, metav1.DeleteOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete revision %d: %w", r.number, err)
		}
	}
	return nil
}

// reread returns the present history of the release.
func (o *operation) reread(ctx context.Context) (history, error) {
	all, err := o.histories(ctx, o.release.Namespace)
	return all[o.release], err
}

// newRevision returns the revision that Helm has just created, if there is one.
func (o *operation) newRevision(ctx context.Context) (r revision, exists bool, err error) {
	h, err := o.reread(ctx)
	if err != nil {
		return revision{}, false, err
	}
	return h.last(), h.last().number > o.history.last().number, nil
}

// record stores f on the revision that Helm has just created, if there is such a revision. cause is the
// error of the Helm command, or nil. record returns cause, wrapped in errRecorded if f has been stored.
func (o *operation) record(ctx context.Context, f failure, cause error) error {
	r, exists, err := o.newRevision(ctx)
	if err == nil && exists {
		err = o.patchRevision(ctx, o.release.Namespace, r, nil, map[string]any{failureAnnotation: f.encode()})
	}

	if cause == nil {
		return err
	}
	if err != nil || !exists {
		return cause
	}
	return fmt.Errorf("%w: %w", errRecorded, cause)
}

// changeRelease runs a Helm command that changes the release. The command reaches the API through a [guard].
func (o *operation) changeRelease(ctx context.Context, args ...string) error {
	deletion, err := o.deletion(ctx)
	if err != nil {
		return err
	}

	sizes, err := o.claimSizes(ctx)
	if err != nil {
		return err
	}

	command := args[0]
	deletion.Uninstall = command == "uninstall"
	o.guard = &guard{
		rendered:  o.newestObjects,
		next:      secretRecorder{next: o.transport, masker: o.masker},
		applier:   o.cfg.Applier,
		cluster:   o.cfg.Cluster,
		command:   command,
		deletion:  deletion,
		sizes:     sizes,
		revision:  o.history.last().number + 1,
		passwords: o.passwords,

		deleteIfUntrusted: o.deleteIfUntrusted,
	}
	if o.step == stepRollback {
		o.guard.isIrreplaceable = o.isIrreplaceable
	}

	return o.serveProxy(ctx, o.guard, func(kubeconfig []byte) error {
		args = append(args, "--kubeconfig="+o.write(kubeconfig), "--namespace="+o.release.Namespace, "--timeout="+o.chart.timeout().String())
		return o.helmAdopting(ctx, args...)
	})
}

// deletion returns the fields that all deletions of the release's objects share.
func (o *operation) deletion(ctx context.Context) (applier.HelmDeletion, error) {
	keys, err := o.installedKeys(ctx)
	if err != nil {
		return applier.HelmDeletion{}, err
	}
	claims, err := o.cfg.Applier.ReleaseClaims(ctx, o.release, keys)
	if err != nil {
		return applier.HelmDeletion{}, fmt.Errorf("find the claims of the release: %w", err)
	}
	return applier.HelmDeletion{Release: o.release, Claims: claims}, nil
}
