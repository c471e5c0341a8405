package podsync

import (
	"cmp"
	"context"
	"errors"
	"maps"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// providers are the credential provider plugins. Credentials returned together with an error are
// still used.
type providers interface {
	Credentials(ctx context.Context, pod *v1.Pod, image string) ([]criconfig.Credential, error)
}

type noProviders struct{}

func (noProviders) Credentials(context.Context, *v1.Pod, string) ([]criconfig.Credential, error) {
	return nil, nil
}

// A keyring finds the credentials for a pod's images: from its pull secrets, then the node's, then
// the provider plugins.
type keyring struct {
	events    events
	objects   objects
	node      func() ([]*v1.Secret, error)
	providers providers
}

// credentials returns all credentials for one image. An invalid source only causes an event, and a missing
// pull secret is only named in missing, because the pull may succeed without it. unapplied is Candidate.Secrets.
func (k keyring) credentials(ctx context.Context, pod *v1.Pod, ref string, unapplied []*v1.Secret) (all []criconfig.Credential, missing []string) {
	all, missing = k.secrets(ctx, pod, ref, unapplied)
	all = append(all, k.nodeCredentials(pod, ref)...)
	provided, err := k.providers.Credentials(ctx, pod, ref)
	if err != nil && ctx.Err() == nil {
		k.events.warn(pod, reason.FailedToRetrieveImagePullSecret, "Unable to get image credentials from a provider: %v", err)
	}
	return append(all, provided...), missing
}

// secrets returns the credentials for an image from the pod's pull secrets, and the names of the missing secrets.
func (k keyring) secrets(ctx context.Context, pod *v1.Pod, ref string, unapplied []*v1.Secret) (_ []criconfig.Credential, missing []string) {
	var secrets []*v1.Secret
	for _, s := range pod.Spec.ImagePullSecrets {
		if s.Name == "" {
			continue
		}
		secret, err := k.secret(ctx, pod, s.Name, unapplied)
		if err != nil {
			missing = append(missing, s.Name)
			continue
		}
		secrets = append(secrets, secret)
	}
	found, err := criconfig.Credentials(secrets, ref)
	if err != nil {
		k.events.warn(pod, reason.FailedToRetrieveImagePullSecret, "Unable to use some image pull secrets: %v", err)
	}
	return found, missing
}

// secret returns one pull secret of a pod, as the API has it or will have it.
func (k keyring) secret(ctx context.Context, pod *v1.Pod, name string, unapplied []*v1.Secret) (*v1.Secret, error) {
	for _, s := range unapplied {
		if s.Name != name || cmp.Or(s.Namespace, pod.Namespace) != pod.Namespace {
			continue
		}
		// A pull record trusts a known Secret whatever it contains, so no two candidates share a UID.
		secret := &v1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: name, UID: pod.UID},
			Type:       s.Type,
			Data:       map[string][]byte{},
		}
		maps.Copy(secret.Data, s.Data)
		for key, value := range s.StringData {
			secret.Data[key] = []byte(value)
		}
		return secret, nil
	}
	return k.objects.GetSecret(ctx, pod.Namespace, name)
}

// nodeCredentials returns the credentials for an image from the node's secrets, which every pod may use.
func (k keyring) nodeCredentials(pod *v1.Pod, ref string) []criconfig.Credential {
	secrets, err := k.node()
	found, unusable := criconfig.Credentials(secrets, ref)
	if err := errors.Join(err, unusable); err != nil {
		k.events.warn(pod, reason.FailedToRetrieveImagePullSecret, "Unable to use some of the node's own image credentials: %v", err)
	}
	// The credentials belong to the node, so they are not attributed to a pod's Secret.
	for i := range found {
		found[i].Secret = nil
	}
	return found
}
