package podvolumes

import (
	"cmp"
	"context"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
)

const (
	defaultTokenSeconds = 3600
	maxTokenAge         = 24 * time.Hour // as upstream: refresh at least this often, whatever the lifetime
	configSource        = "kubernetes.io/config.source"
)

// token adds the file of a service account token.
func (r resolver) token(ctx context.Context, c *content, source *v1.ServiceAccountTokenProjection) error {
	account := serviceAccount(r.pod)
	response, err := r.objects.Token(ctx, r.pod.Namespace, account, TokenRequest(r.pod, source))
	if err != nil {
		return r.waiting(RefServiceAccount, account, err)
	}
	r.putPrivately(c, source.Path, []byte(response.Status.Token), source.User)
	return nil
}

// serviceAccount returns the name of the service account of a pod.
func serviceAccount(pod *v1.Pod) string { return cmp.Or(pod.Spec.ServiceAccountName, "default") }

// TokenRequest returns the request for a projected token, bound to the pod so that it expires with
// it. A static pod's token is bound to the node instead, because its mirror has a different UID and
// may be recreated.
func TokenRequest(pod *v1.Pod, source *v1.ServiceAccountTokenProjection) *authenticationv1.TokenRequest {
	seconds := int64(defaultTokenSeconds)
	if source.ExpirationSeconds != nil {
		seconds = *source.ExpirationSeconds
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: &seconds,
		BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
	}}
	if from := pod.Annotations[configSource]; from != "" && from != "api" {
		request.Spec.BoundObjectRef = &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Node", Name: pod.Spec.NodeName}
	}
	if source.Audience != "" {
		request.Spec.Audiences = []string{source.Audience}
	}
	return request
}

// RefreshAt returns when to replace a token: as upstream, after 80% of its lifetime or after a day,
// whichever comes first.
func RefreshAt(token *authenticationv1.TokenRequest) time.Time {
	return IssuedAt(token).Add(min(lifetime(token)*4/5, maxTokenAge))
}

// IssuedAt returns when the token was issued, by the API server's clock.
func IssuedAt(token *authenticationv1.TokenRequest) time.Time {
	return token.Status.ExpirationTimestamp.Add(-lifetime(token))
}

func lifetime(token *authenticationv1.TokenRequest) time.Duration {
	if token.Spec.ExpirationSeconds != nil {
		return time.Duration(*token.Spec.ExpirationSeconds) * time.Second
	}
	return defaultTokenSeconds * time.Second
}
