package localapi

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// errManagedRevision is the reason for which helmRevisionsPlugin rejects a request.
var errManagedRevision = errors.New("only an administrator may change the Helm revisions of a HelmChart; " +
	"if the release no longer has a HelmChart, an administrator can remove this Secret's label " + helmrecord.ChartLabel)

// helmRevisionsPlugin is the admission plugin that lets the node trust Helm's revisions. The node acts on a
// revision as an administrator, although Helm stores it in a namespace where other users may write Secrets.
//
// Those users cannot change or delete the revisions of a HelmChart, and every other revision that they write gets
// [helmrecord.UntrustedLabel].
type helmRevisionsPlugin struct{ administrators }

var (
	_ admission.MutationInterface   = (*helmRevisionsPlugin)(nil)
	_ admission.ValidationInterface = (*helmRevisionsPlugin)(nil)
)

func (*helmRevisionsPlugin) Handles(op admission.Operation) bool { return op != admission.Connect }

// Admit sets or removes the label of an untrusted revision.
func (p *helmRevisionsPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	secret, ok := a.GetObject().(*core.Secret)
	if !ok || !helmrecord.IsRevision(secret) {
		return nil
	}

	number := secret.Labels["version"]
	old, _ := a.GetOldObject().(*core.Secret)
	wasUntrusted := old != nil && helmrecord.IsUntrusted(old)
	switch {
	case !p.isAdministrator(ctx, a), wasUntrusted && helmrecord.IsUntrusted(secret):
		metav1.SetMetaDataLabel(&secret.ObjectMeta, helmrecord.UntrustedLabel, number)
	case secret.Labels[helmrecord.UntrustedLabel] != number:
		// Helm has copied the label from the previous revision. A backup tool, in contrast, restores a revision
		// with its own number in the label, and that revision stays untrusted.
		delete(secret.Labels, helmrecord.UntrustedLabel)
	}
	return nil
}

// Validate protects the revisions of HelmCharts. Only this phase sees the object of a deletion, also for each
// item of a collection.
func (p *helmRevisionsPlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	old, _ := a.GetOldObject().(*core.Secret)
	if old == nil || !helmrecord.IsManaged(old) || p.isAdministrator(ctx, a) {
		return nil
	}
	return apierrors.NewForbidden(a.GetResource().GroupResource(), old.Name, errManagedRevision)
}
