package applier

import (
	"context"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A Rejection is the API server's response to an edit that it would not accept.
type Rejection struct {
	// Key is the key of the edited document.
	Key      manifest.Key
	Problems []manifest.Problem
	// Immutable is set if the edit changes a field that only a new object can have.
	Immutable bool
}

// DryRun returns the edits that the API server would reject, and changes nothing. The Old of an
// added document is zero. It is safe for concurrent use, and does not need Run.
func (a *Applier) DryRun(ctx context.Context, edits []manifest.Edit) ([]Rejection, error) {
	if len(edits) == 0 {
		return nil, nil
	}
	s, err := a.newSession(ctx)
	if err != nil {
		return nil, err
	}
	var rejections []Rejection
	for _, edit := range edits {
		d := edit.New
		key := s.key(d)
		if !slices.Contains(s.resources[kindOf(key)].versions, d.GVK.Version) {
			rejections = append(rejections, Rejection{Key: d.Key, Problems: []manifest.Problem{unservedKind(d)}})
			continue
		}
		if d.IsEncrypted() && a.cfg.Decrypt == nil {
			continue
		}
		old, err := s.client(key).Get(ctx, key.Name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			old = nil
		case err != nil:
			return nil, err
		case old.DeletionTimestamp != nil:
			continue
		}
		if err := s.dryRun(ctx, key, edit, old); err != nil {
			problems := s.problemsOf(ctx, key, d, old, err)
			rejections = append(rejections, Rejection{Key: d.Key, Problems: problems, Immutable: isImmutable(err)})
		}
	}
	return rejections, ctx.Err()
}

// dryRun sends the apply that [round.apply] would send, as a dry run. old is nil if the object does not exist.
func (s session) dryRun(ctx context.Context, key manifest.Key, edit manifest.Edit, old *object) error {
	obj, err := s.decryptedConfiguration(key, edit.New, LabelValue)
	if err != nil {
		return err
	}
	if old != nil {
		if err := s.retainTemplateSizes(ctx, key, obj); err != nil {
			return err
		}
		yieldPlaceholders(obj, old, edit.Old)
		obj.SetResourceVersion("")
	}

	gvr := edit.New.GVK.GroupVersion().WithResource(s.resources[kindOf(key)].gvr.Resource)
	client := s.metadata.Resource(gvr).Namespace(key.Namespace)
	_, err = serverSideApply(ctx, client, obj, metav1.DryRunAll)
	if staleStrategy(obj, err) != "" {
		return nil // update switches the strategy first
	}
	return err
}
