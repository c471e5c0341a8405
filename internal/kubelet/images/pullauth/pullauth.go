// Package pullauth decides whether a pod may use a locally cached image without pulling it again. A
// pod without credentials must not get an image that another pod pulled with its secret.
//
// Decisions are pure functions of an image's record, upstream's ImagePulledRecord, which lists the
// names and credentials it was pulled with. Store persists the records. The package starts no
// goroutines.
package pullauth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// maxLearned caps the secrets added to a record merely because they contain known credentials, as
// upstream does. Otherwise a namespace recreated every hour would grow the record forever.
const maxLearned = 100

// maxKnown caps the secrets, and separately the service accounts, in a record, since each pull may
// add one. The newest are retained; a pod whose secret was dropped pulls again.
const maxKnown = 500

// A Policy selects the images for which a pod's credentials must be verified. The zero value is
// NeverVerifyPreloadedImages.
type Policy struct {
	Kind kubeletconfig.ImagePullCredentialsVerificationPolicy
	// Allowlist lists the images that NeverVerifyAllowlistedImages exempts: names without tag or
	// digest, or path prefixes ending in /*.
	Allowlist []string
}

// Check validates p by upstream's rules. The error is a [fielderror.Error] of the KubeletConfiguration.
func (p Policy) Check() error {
	switch p.Kind {
	case "", kubeletconfig.NeverVerify, kubeletconfig.NeverVerifyPreloadedImages, kubeletconfig.AlwaysVerify:
		if len(p.Allowlist) > 0 {
			return fielderror.Clausef("preloadedImagesVerificationAllowlist", "requires imagePullCredentialsVerificationPolicy %s", kubeletconfig.NeverVerifyAllowlistedImages)
		}
		return nil
	case kubeletconfig.NeverVerifyAllowlistedImages:
	default:
		return fielderror.Clausef("imagePullCredentialsVerificationPolicy", "%q is unknown: want %s, %s, %s or %s", p.Kind,
			kubeletconfig.NeverVerify, kubeletconfig.NeverVerifyPreloadedImages, kubeletconfig.NeverVerifyAllowlistedImages, kubeletconfig.AlwaysVerify)
	}
	for i, pattern := range p.Allowlist {
		if err := checkPattern(pattern); err != nil {
			return fielderror.Clausef(fmt.Sprintf("preloadedImagesVerificationAllowlist[%d]", i), "%q %w", pattern, err)
		}
	}
	return nil
}

func checkPattern(pattern string) error {
	name, wildcard := strings.CutSuffix(pattern, "/*")
	switch {
	case pattern != strings.TrimSpace(pattern):
		return fmt.Errorf("has leading or trailing spaces")
	case name == "":
		return fmt.Errorf("names no registry")
	case strings.Contains(name, "*"):
		return fmt.Errorf("has a misplaced wildcard: only a trailing /* is allowed")
	case wildcard:
		return nil
	}
	bare, err := Name(name)
	if err != nil {
		return fmt.Errorf("is not a valid image name: %w", err)
	}
	if bare != name {
		return fmt.Errorf("has a tag or a digest: write %s", bare)
	}
	return nil
}

// RequiresVerification reports whether a pod's credentials must be verified for the named image.
// pulled is true if this node pulled the image, and false if it was preloaded.
func (p Policy) RequiresVerification(name string, pulled bool) bool {
	switch p.Kind {
	case kubeletconfig.NeverVerify:
		return false
	case kubeletconfig.AlwaysVerify:
		return true
	case kubeletconfig.NeverVerifyAllowlistedImages:
		return !slices.ContainsFunc(p.Allowlist, func(pattern string) bool {
			if name == pattern {
				return true
			}
			prefix, wildcard := strings.CutSuffix(pattern, "*")
			return wildcard && strings.HasPrefix(name, prefix)
		})
	default:
		return pulled
	}
}

// Name returns the key of an image in a record: the image as written in the pod, without tag and
// digest.
func Name(image string) (string, error) {
	parsed, err := reference.Parse(image)
	if err != nil {
		return "", fmt.Errorf("couldn't parse image name %q: %w", image, err)
	}
	if digested, ok := parsed.(reference.Digested); ok {
		image = strings.TrimSuffix(image, "@"+digested.Digest().String())
	}
	if tagged, ok := parsed.(reference.Tagged); ok {
		image = strings.TrimSuffix(image, ":"+tagged.Tag())
	}
	return image, nil
}

// Authorize reports whether an image's record allows a pod to use it. If so, learned may be a
// secret to add to the record. credentials returns the pod's credentials for the image and is
// called only if needed. A nil record allows no pod.
func Authorize(record *kubeletconfig.ImagePulledRecord, name string, credentials func() []criconfig.Credential) (allowed bool, learned *kubeletconfig.ImagePullSecret) {
	if record == nil {
		return false, nil
	}
	known := record.CredentialMapping[name]
	if known.NodePodsAccessible {
		return true, nil
	}
	if len(known.KubernetesSecrets) == 0 && len(known.KubernetesServiceAccounts) == 0 {
		return false, nil
	}
	var account *kubeletconfig.ImagePullServiceAccount
	for _, c := range credentials() {
		if c.Secret != nil {
			if allowed, learned := matchSecret(known.KubernetesSecrets, *c.Secret); allowed {
				return true, learned
			}
		}
		if account == nil {
			account = c.Account
		}
	}
	return account != nil && slices.Contains(known.KubernetesServiceAccounts, *account), nil
}

// matchSecret looks for a known secret with the same credentials or the same identity. A secret
// remains authorized after its credentials are rotated. If only one of the two matches, the secret
// is returned as learned, so that the caller adds it to the record.
func matchSecret(known []kubeletconfig.ImagePullSecret, secret kubeletconfig.ImagePullSecret) (allowed bool, learned *kubeletconfig.ImagePullSecret) {
	for _, k := range known {
		sameCredentials := k.CredentialHash != "" && k.CredentialHash == secret.CredentialHash
		sameIdentity := sameSecret(k, secret)
		switch {
		case sameCredentials && sameIdentity:
			return true, nil
		case !sameCredentials && !sameIdentity:
			continue
		case len(known) < maxLearned:
			return true, &secret
		default:
			return true, nil
		}
	}
	return false, nil
}

func sameSecret(a, b kubeletconfig.ImagePullSecret) bool {
	return a.UID == b.UID && a.Namespace == b.Namespace && a.Name == b.Name
}

// AccessFor returns who may use an image pulled with c: pods with the same secret or service
// account or, if c is nil or has neither, all pods on the node.
func AccessFor(c *criconfig.Credential) kubeletconfig.ImagePullCredentials {
	switch {
	case c != nil && c.Secret != nil:
		return kubeletconfig.ImagePullCredentials{KubernetesSecrets: []kubeletconfig.ImagePullSecret{*c.Secret}}
	case c != nil && c.Account != nil:
		return kubeletconfig.ImagePullCredentials{KubernetesServiceAccounts: []kubeletconfig.ImagePullServiceAccount{*c.Account}}
	default:
		return kubeletconfig.ImagePullCredentials{NodePodsAccessible: true}
	}
}

// Add merges the credentials in more into those in known, and reports whether the result differs from
// known. An image accessible to all pods remains so.
func Add(known, more kubeletconfig.ImagePullCredentials) (sum kubeletconfig.ImagePullCredentials, changed bool) {
	if known.NodePodsAccessible {
		return known, false
	}
	if more.NodePodsAccessible {
		return kubeletconfig.ImagePullCredentials{NodePodsAccessible: true}, true
	}

	sum.KubernetesSecrets = slices.Clone(known.KubernetesSecrets)
	for _, secret := range more.KubernetesSecrets {
		i := slices.IndexFunc(sum.KubernetesSecrets, func(k kubeletconfig.ImagePullSecret) bool { return sameSecret(k, secret) })
		switch {
		case i < 0:
			sum.KubernetesSecrets = append(sum.KubernetesSecrets, secret)
			changed = true
		case sum.KubernetesSecrets[i] != secret:
			sum.KubernetesSecrets[i] = secret
			changed = true
		}
	}

	sum.KubernetesServiceAccounts = slices.Clone(known.KubernetesServiceAccounts)
	for _, account := range more.KubernetesServiceAccounts {
		if !slices.Contains(sum.KubernetesServiceAccounts, account) {
			sum.KubernetesServiceAccounts = append(sum.KubernetesServiceAccounts, account)
			changed = true
		}
	}
	sum.KubernetesSecrets = latest(sum.KubernetesSecrets)
	sum.KubernetesServiceAccounts = latest(sum.KubernetesServiceAccounts)
	return sum, changed
}

// latest returns the last maxKnown elements of list.
func latest[T any](list []T) []T { return list[max(0, len(list)-maxKnown):] }

// Normalize returns the name under which a runtime lists an image: with a registry, with the tag
// "latest" if it has neither tag nor digest, and without the tag if it has both.
func Normalize(image string) string {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return image
	}
	return named.String()
}
