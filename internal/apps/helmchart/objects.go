package helmchart

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/route"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// repairTimeout bounds the time for which the objects of one release can delay the other releases.
const repairTimeout = 30 * time.Second

// objectState is what is known of the objects of a release.
type objectState struct {
	// last is the newest revision at the last read, and applied is the revision that keys were read from.
	last, applied revision
	// summary is [Status.Objects].
	summary   []manifest.Document
	keys      []manifest.Key
	resources []schema.GroupVersionResource

	// verified is set once all objects have been found, until the deletion of an object is observed.
	verified bool
	missing  []missingObject
	// hasStrategies is set once the Deployments have their default strategies.
	hasStrategies bool

	// repairs and lastRepair limit how often objects are created again, in case another client
	// deletes them repeatedly.
	repairs    int
	lastRepair time.Time
}

// A missingObject is an object of a release that does not exist.
type missingObject struct {
	key manifest.Key
	// err is why it cannot be created. It is nil for an object that the node does not create again.
	err error
	// cause is the message of err without secrets.
	cause string
}

// Objects returns [Status.Objects] of all releases. It is safe for concurrent use.
func (c *Controller) Objects() []manifest.Document {
	var all []manifest.Document
	for _, status := range *c.statuses.Load() {
		all = append(all, status.Objects...)
	}
	return all
}

// syncObjects compares the applied revision with its objects, if one of them may be missing.
func (r *round) syncObjects(ctx context.Context, op *operation, state *releaseState) error {
	objects := &state.objects
	if !op.history.isInstalled() {
		*objects = objectState{}
		return nil
	}
	if objects.last != op.history.last() {
		if err := r.loadObjects(ctx, op, objects); err != nil {
			return err
		}
	}

	settled := op.goal.isReached(op.history) || op.goal.isExhausted(op.history)
	if !settled || op.goal.Frozen || state.isRunning() {
		objects.verified = false
		objects.missing = nil
		return nil
	}
	if !objects.verified {
		if err := r.verify(ctx, op, objects); err != nil {
			return fmt.Errorf("compare release %s with its objects: %w", op.release, err)
		}
	}

	if !objects.verified {
		r.wakeAfter(max(objects.backoffLeft(r.now), minBackoff))
	}
	if !objects.hasStrategies {
		return r.syncStrategies(ctx, objects)
	}
	return nil
}

// loadObjects reads the newest revision that has got as far as its objects.
func (r *round) loadObjects(ctx context.Context, op *operation, objects *objectState) error {
	for _, applied := range slices.Backward(op.history) {
		c, err := op.contentOf(ctx, applied)
		if err != nil {
			return err
		}
		if applied.status != statusDeployed && !c.wasApplied() {
			continue
		}
		keys, err := c.keys(op.release.Namespace)
		if err != nil {
			return fmt.Errorf("decode release %s: %w", op.release, err)
		}

		// A Job that is gone has probably expired, and must not run again. Of a failed upgrade only the
		// workloads return, because the API may have rejected its other objects.
		keys = slices.DeleteFunc(keys, func(key manifest.Key) bool {
			return rollout.IsJob(key) || !op.history.wasDeployed() || (applied.status != statusDeployed && !rollout.IsWorkload(key))
		})
		if applied.origin == "" {
			keys = nil // the revision is from before the release's adoption, so the node has not rendered it
		}
		*objects = objectState{applied: applied, keys: keys, resources: objects.resources, summary: c.documents(r.cfg.Parser, op.chart, isInSummary)}
		break
	}
	objects.last = op.history.last()
	return nil
}

func isInSummary(key manifest.Key) bool {
	return rollout.IsWorkload(key) || route.Is(key.Group, key.Kind) || slices.Contains([]string{claimKind, "Service", "Ingress"}, key.Kind)
}

func (s *objectState) backoffLeft(now time.Time) time.Duration {
	if s.repairs == 0 {
		return 0
	}
	return retry.Backoff(s.repairs, time.Second, time.Minute) - now.Sub(s.lastRepair)
}

// verify looks the objects up, and creates the missing ones.
func (r *round) verify(ctx context.Context, op *operation, objects *objectState) error {
	if objects.backoffLeft(r.now) > 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	inventory, err := r.cfg.Applier.InspectRelease(ctx, op.release, objects.keys)
	if err != nil {
		return err
	}

	objects.resources = inventory.Resources
	objects.missing = nil
	missing := slices.DeleteFunc(slices.Clone(inventory.Missing), func(key manifest.Key) bool { return slices.Contains(op.goal.Stopped, key) })
	if len(missing) == 0 {
		objects.verified = len(inventory.Missing) == 0 // The next goal may start a stopped workload.
		return nil
	}

	if r.now.Sub(objects.lastRepair) > maxBackoff {
		objects.repairs = 0
	}
	objects.hasStrategies = false
	objects.repairs++
	objects.lastRepair = r.now
	objects.missing, err = r.repair(ctx, op, objects.applied, missing)
	return err
}

// repair creates missing objects from a revision, and returns those that are still missing.
func (r *round) repair(ctx context.Context, op *operation, applied revision, keys []manifest.Key) ([]missingObject, error) {
	c, err := op.contentOf(ctx, applied)
	if err != nil {
		return nil, err
	}

	all, err := c.objects(op.release.Namespace)
	if err != nil {
		return nil, err
	}

	masker := op.newMasker()
	for _, obj := range all {
		if isSecret(obj) {
			addSecret(masker, obj.Object)
		}
	}

	var missing []missingObject
	for _, obj := range all {
		key := keyOf(obj)
		if !slices.Contains(keys, key) {
			continue
		}
		// Without automatic rollbacks, the node leaves it to the operator whether a restricting object returns.
		staysDeleted := restricts(key) && !r.cfg.RepairRestrictions
		if storesData(key) || staysDeleted {
			missing = append(missing, missingObject{key: key})
			continue
		}
		if err := r.cfg.Applier.CreateForHelm(ctx, op.release, obj, c.isServerSide()); err != nil {
			missing = append(missing, missingObject{key: key, err: err, cause: masker.Error(err.Error())})
			continue
		}
		r.cfg.Log.Info("created a missing object of a release", "name", op.release.String(), "object", key.String())
	}
	return missing, nil
}

// storesData reports whether an object has data, which would be missing if the object were created again.
func storesData(key manifest.Key) bool {
	return key.Group == "" && (key.Kind == "PersistentVolumeClaim" || key.Kind == "PersistentVolume")
}

// restricts reports whether an object can block running workloads. The operator may have
// deleted the object for that reason.
func restricts(key manifest.Key) bool {
	return key.Group == "admissionregistration.k8s.io" || slices.Contains([]string{"NetworkPolicy", "ResourceQuota", "LimitRange"}, key.Kind)
}

// problem returns the problem of a missing object, at the document of its chart.
func (m missingObject) problem(doc manifest.Document) health.Problem {
	const upgrade = "change the annotation " + rollout.RetryAnnotation
	p := doc.Warning(health.HelmObjectMissing, "", fmt.Sprintf("%s of the release does not exist", m.key), "")
	switch {
	case m.err != nil:
		p.Severity = health.Error
		p.Message += ", and cannot be created: " + m.cause
		p.Hint = "retrying"
		if errors.Is(m.err, applier.ErrKindNotServed) {
			p.Hint = "apply the CRD of that kind again; Helm creates those in a chart's crds/ only at its installation"
		}
	case storesData(m.key):
		p.Hint = "restore it from a backup; or, for a new and empty one, " + upgrade
		if m.key.Kind == claimKind {
			undelete := shellword.Command("holdfast disks undelete", m.key.Namespace+"/"+m.key.Name)
			p.Hint = shellword.Remedyf("while its volume is in the trash, run %q and then %s; or ", undelete, upgrade) + p.Hint
		}
	default:
		p.Hint = "to create it, " + upgrade + `; with "automaticRollback: true" in its configuration, the node does that by itself`
	}
	return p
}
