package localapi

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// ConnectCharts tells the API which Helm releases belong to HelmCharts. It must be called before Run.
func (s *Server) ConnectCharts(isManaged func(release types.NamespacedName) bool) {
	s.isManagedRelease = isManaged
}

// helmRevisionsPlugin is the admission plugin that lets the node trust Helm's revisions. The node acts on a
// revision as an administrator, although Helm stores it in a namespace where other users may write Secrets.
//
// Those users cannot add, change or delete the revisions of a HelmChart's release. Helm stores a revision before it
// changes an object, so their upgrade or rollback has no effect. Every other revision that they write gets
// [helmrecord.UntrustedLabel]. Only the results of "helm test" are accepted for every revision, and leave it trusted.
type helmRevisionsPlugin struct {
	administrators

	isManaged func(release types.NamespacedName) bool // nil without [Server.ConnectCharts]
}

var (
	_ admission.MutationInterface   = (*helmRevisionsPlugin)(nil)
	_ admission.ValidationInterface = (*helmRevisionsPlugin)(nil)
)

func (*helmRevisionsPlugin) Handles(op admission.Operation) bool { return op != admission.Connect }

// Admit handles creations and updates.
func (p *helmRevisionsPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	secret, ok := a.GetObject().(*core.Secret)
	if !ok {
		return nil
	}
	old, _ := a.GetOldObject().(*core.Secret)
	wasRevision := old != nil && helmrecord.IsRevision(old)
	if !wasRevision && !helmrecord.IsRevision(secret) {
		return nil
	}

	if p.isAdministrator(ctx, a) {
		keepTrust(secret, old)
		return nil
	}
	if wasRevision && !helmrecord.IsUntrusted(old) && reduceToTestResults(secret, old) {
		return nil
	}

	releases := helmrecord.ReleaseNames(secret)
	if wasRevision {
		releases = slices.Concat(helmrecord.ReleaseNames(old), releases)
	}
	if err := p.rejectManaged(a, releases); err != nil {
		return err
	}
	if helmrecord.IsRevision(secret) {
		markUntrusted(secret)
	}
	return nil
}

// Validate handles deletions. Only this phase sees the deleted object, also for each item of a collection.
func (p *helmRevisionsPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	old, _ := a.GetOldObject().(*core.Secret)
	if a.GetOperation() != admission.Delete || old == nil {
		return nil
	}
	if !helmrecord.IsRevision(old) || helmrecord.IsUntrusted(old) || p.isAdministrator(ctx, a) {
		return nil
	}
	return p.rejectManaged(a, helmrecord.ReleaseNames(old))
}

// rejectManaged returns an error if one of the named releases in the request's namespace belongs to a HelmChart.
func (p *helmRevisionsPlugin) rejectManaged(a admission.Attributes, names []string) error {
	for _, name := range names {
		release := types.NamespacedName{Namespace: a.GetNamespace(), Name: name}
		if p.isManaged == nil || !p.isManaged(release) {
			continue
		}
		return apierrors.NewForbidden(a.GetResource().GroupResource(), a.GetName(), fmt.Errorf(
			"release %s belongs to a HelmChart, or to one that is still being removed, so only an administrator may change it; "+
				"ask the node's owner to edit the HelmChart, or use another release name", release))
	}
	return nil
}

func markUntrusted(secret *core.Secret) {
	metav1.SetMetaDataLabel(&secret.ObjectMeta, helmrecord.UntrustedLabel, secret.Labels["version"])
}

// keepTrust corrects the label on a revision that an administrator writes. old may be nil.
func keepTrust(secret, old *core.Secret) {
	switch {
	case old != nil && helmrecord.IsUntrusted(old) && helmrecord.IsUntrusted(secret):
		markUntrusted(secret)
	case secret.Labels[helmrecord.UntrustedLabel] != secret.Labels["version"]:
		// Helm has copied the label from the previous revision. A backup tool, in contrast, restores a revision
		// with its own number in the label, and that revision stays untrusted.
		delete(secret.Labels, helmrecord.UntrustedLabel)
	}
}

// reduceToTestResults reports whether an update is one that "helm test" sends. If so, it replaces secret by old with
// the new results.
func reduceToTestResults(secret, old *core.Secret) bool {
	const key = "release"
	if !hasSameMetadata(secret, old) || len(secret.Data) != 1 || secret.Immutable != nil {
		return false
	}
	release, err := helmrecord.CopyTestResults(old.Data[key], secret.Data[key])
	if err != nil {
		return false // the update is handled like any other
	}

	version := secret.ResourceVersion // it is the update's precondition
	old.DeepCopyInto(secret)
	secret.ResourceVersion = version
	secret.Data[key] = release
	return true
}

// hasSameMetadata reports whether an update changes no more of a revision's metadata than Helm always does. Helm
// sets the label modifiedAt, and drops the annotations.
func hasSameMetadata(secret, old *core.Secret) bool {
	labels, oldLabels := maps.Clone(secret.Labels), maps.Clone(old.Labels)
	delete(labels, "modifiedAt")
	delete(oldLabels, "modifiedAt")
	return maps.Equal(labels, oldLabels) &&
		(len(secret.Annotations) == 0 || maps.Equal(secret.Annotations, old.Annotations)) &&
		slices.Equal(secret.Finalizers, old.Finalizers) &&
		equality.Semantic.DeepEqual(secret.OwnerReferences, old.OwnerReferences)
}
