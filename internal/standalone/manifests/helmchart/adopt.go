package helmchart

import (
	"context"
	"fmt"
	"regexp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
)

// foreignClaim matches the error with which Helm rejects an existing claim. Helm returns it before it
// creates a revision, and names one claim at a time.
var foreignClaim = regexp.MustCompile(`PersistentVolumeClaim "([^"]+)" in namespace "([^"]+)" exists and cannot be imported`)

// helmAdopting runs a Helm command. If the chart has a claim that exists and has no owner, such as one
// that was created to import data, the release adopts the claim and the command runs again.
func (o *operation) helmAdopting(ctx context.Context, args ...string) error {
	adopted := map[types.NamespacedName]bool{}
	for {
		err := o.helm(ctx, "", args...)
		if err == nil {
			return nil
		}
		match := foreignClaim.FindStringSubmatch(err.Error())
		if match == nil {
			return err
		}
		claim := types.NamespacedName{Namespace: match[2], Name: match[1]}
		if adopted[claim] {
			return err
		}
		if err := o.adoptClaim(ctx, claim); err != nil {
			return err
		}
		adopted[claim] = true
	}
}

// adoptClaim marks a claim as an object of the release, unless the claim has an owner.
func (o *operation) adoptClaim(ctx context.Context, name types.NamespacedName) error {
	claims := o.core.PersistentVolumeClaims(name.Namespace)
	claim, err := claims.Get(ctx, name.Name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get claim %s: %w", name, err)
	}
	if claim.DeletionTimestamp != nil {
		return fmt.Errorf("claim %s is being deleted", name)
	}
	releases, err := o.histories(ctx, "")
	if err != nil {
		return err
	}
	isOtherRelease := func(release types.NamespacedName) bool { return release != o.release && releases[release].isInstalled() }
	if owner := ownerOf(claim, isOtherRelease); owner != "" {
		return &fieldError{
			field:   "spec.takeOwnership",
			message: fmt.Sprintf("the chart has the claim %s, which belongs to %s", name, owner),
			hint:    "give the chart's claim another name; or, if this release is to have that data, set the field to true",
		}
	}

	metav1.SetMetaDataLabel(&claim.ObjectMeta, "app.kubernetes.io/managed-by", "Helm")
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, "meta.helm.sh/release-name", o.release.Name)
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, "meta.helm.sh/release-namespace", o.release.Namespace)
	// The update fails if the claim has changed since the check.
	if _, err := claims.Update(ctx, claim, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("adopt claim %s: %w", name, err)
	}
	o.cfg.Log.Info("a release has adopted a claim", "name", o.release.String(), "object", name.String())
	return nil
}

// ownerOf describes the owner of a claim, or returns "". A removed release owns nothing, although the
// claims that it leaves have its annotations and the applier's label.
func ownerOf(claim *corev1.PersistentVolumeClaim, isOtherRelease func(types.NamespacedName) bool) string {
	release := applier.ReleaseOf(claim)
	switch {
	case isOtherRelease(release):
		return "release " + release.String()
	case len(claim.OwnerReferences) > 0:
		return claim.OwnerReferences[0].Kind + " " + claim.OwnerReferences[0].Name
	case release.Name == "" && claim.Labels[applier.Label] != "":
		return "the manifest directory"
	default:
		return ""
	}
}
