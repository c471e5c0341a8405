package podsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// records persists which images this node pulled, and with which credentials. In its methods, image is the
// reference in the pod spec, name is the reference without its tag, and id is the runtime's reference.
type records interface {
	// Begin records the intent to pull an image, and End removes the intent. known means that the image
	// either has a record now or is not present. If known is false, End retains the intent.
	Begin(image string) error
	End(image string, known bool) error
	// Lookup returns the image's record, or nil, and whether this node has pulled or is pulling the
	// image under that reference or any of names.
	Lookup(image, id string, names []string) (record *kubeletconfig.ImagePulledRecord, pulled bool, err error)
	// Add records credentials that grant access to a pulled image.
	Add(id, name string, by kubeletconfig.ImagePullCredentials) error
}

// noRecords is the default for Config.Records.
type noRecords struct{}

func (noRecords) Begin(string) error     { return nil }
func (noRecords) End(string, bool) error { return nil }
func (noRecords) Lookup(string, string, []string) (*kubeletconfig.ImagePulledRecord, bool, error) {
	return nil, false, nil
}
func (noRecords) Add(string, string, kubeletconfig.ImagePullCredentials) error { return nil }

// An authorizer decides whether a pod may use a present image without pulling it.
type authorizer struct {
	policy  pullauth.Policy
	records records
	checks  *prometheus.CounterVec
	log     *slog.Logger
}

// allows reports whether the pod of q may use the image without a pull.
func (r authorizer) allows(q *request, image *runtimeapi.Image) bool {
	allowed, result := r.evaluate(q, image)
	r.checks.WithLabelValues(result).Inc()
	return allowed
}

// evaluate is like allows, but also returns upstream's metric label for the result.
func (r authorizer) evaluate(q *request, image *runtimeapi.Image) (allowed bool, result string) {
	if criconfig.IsLocal(q.ref) {
		return true, "credentialPolicyAllowed" // there is no registry to deny access
	}
	record, pulled, err := r.records.Lookup(q.c.Image, image.GetId(), slices.Concat(image.GetRepoTags(), image.GetRepoDigests()))
	if err != nil {
		r.log.Warn("cannot read image pull record; pulling the image again", "image", q.c.Image, "err", err)
		return false, "error"
	}

	name, err := pullauth.Name(q.c.Image)
	if err != nil {
		return false, "error" // unreachable: the runtime resolved the reference
	}
	// A pinned image is preloaded or retained for all pods.
	if !r.policy.RequiresVerification(name, pulled && !image.GetPinned()) {
		return true, "credentialPolicyAllowed"
	}

	allowed, learned := pullauth.Authorize(record, name, q.credentials)
	if learned != nil {
		err := r.records.Add(image.GetId(), name, kubeletconfig.ImagePullCredentials{KubernetesSecrets: []kubeletconfig.ImagePullSecret{*learned}})
		if err != nil {
			r.log.Warn("cannot write image pull record", "image", q.c.Image, "err", err)
		}
	}
	if !allowed {
		return false, "mustAuthenticate"
	}
	return true, "credentialRecordFound"
}

// begin persists the intent to pull. Without it, an interrupted pull could leave an image that
// looks preloaded and so is open to every pod.
func (r authorizer) begin(q *request) error {
	if err := r.records.Begin(q.c.Image); err != nil {
		return fmt.Errorf("record image pull intent: %w", err)
	}
	return nil
}

// failed records a failed pull. If the call was cancelled or got no response, the runtime may still
// have pulled the image, so the intent is retained.
func (r authorizer) failed(q *request, err error) {
	unsure := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, observed.ErrUnavailable)
	r.end(q, !unsure)
}

func (r authorizer) end(q *request, known bool) {
	if err := r.records.End(q.c.Image, known); err != nil {
		r.log.Warn("cannot remove image pull intent", "image", q.c.Image, "err", err)
	}
}

// pulled records the credentials with which an image was pulled. If that fails, the intent is
// retained and marks the image as pulled.
func (r authorizer) pulled(q *request, id string, credential *criconfig.Credential) {
	name, err := pullauth.Name(q.c.Image)
	if err == nil {
		err = r.records.Add(id, name, pullauth.AccessFor(credential))
	}
	if err != nil {
		r.log.Warn("cannot write image pull record", "image", q.c.Image, "err", err)
	}
	r.end(q, err == nil)
}

// NeedsPullSecret reports whether a present image, which a pod names as ref, was pulled with a pod's
// Secret and is denied to pods without such a Secret.
func (s *Syncer) NeedsPullSecret(ref string, image *runtimeapi.Image) bool {
	name, err := pullauth.Name(ref)
	if err != nil {
		return false
	}
	record, pulled, err := s.cfg.Records.Lookup(ref, image.GetId(), slices.Concat(image.GetRepoTags(), image.GetRepoDigests()))
	if err != nil || record == nil {
		return false
	}
	if !s.cfg.Pulls.Verify.RequiresVerification(name, pulled && !image.GetPinned()) {
		return false
	}
	access := record.CredentialMapping[name]
	return !access.NodePodsAccessible && len(access.KubernetesSecrets) > 0
}
