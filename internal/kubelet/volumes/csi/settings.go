package csi

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// settings contains the relevant fields of a CSIDriver object.
type settings struct {
	driver         string
	exists         bool          // the CSIDriver exists
	attach         bool          // attachRequired
	podInfo        bool          // podInfoOnMount
	republish      bool          // requiresRepublish
	refresh        time.Duration // nodeAllocatableUpdatePeriodSeconds; 0 if unset
	group          storagev1.FSGroupPolicy
	modes          []storagev1.VolumeLifecycleMode
	tokens         []storagev1.TokenRequest
	tokensAsSecret bool
}

// settings returns a driver's settings, or upstream's defaults if it has no CSIDriver.
func (h *Host) settings(ctx context.Context, name string) (settings, error) {
	object, err := h.cfg.Objects.GetCSIDriver(ctx, name)
	var out settings
	switch {
	case apierrors.IsNotFound(err):
		out = settingsOf(name, nil)
	case err != nil:
		return settings{}, fmt.Errorf("read CSIDriver %s: %w", name, err)
	default:
		out = settingsOf(name, &object.Spec)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.attach[name] = out.attach
	return out, nil
}

// Attaches reports whether a driver's volumes must be attached before use, assuming so if that is
// unknown. It does not block.
func (h *Host) Attaches(driver string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	attach, known := h.mu.attach[driver]
	return attach || !known
}

func settingsOf(name string, s *storagev1.CSIDriverSpec) settings {
	out := settings{driver: name, attach: true, group: storagev1.ReadWriteOnceWithFSTypeFSGroupPolicy}
	if s == nil {
		return out
	}
	out.exists = true
	out.attach = s.AttachRequired == nil || *s.AttachRequired
	out.podInfo = s.PodInfoOnMount != nil && *s.PodInfoOnMount
	out.republish = s.RequiresRepublish != nil && *s.RequiresRepublish
	if s.FSGroupPolicy != nil && *s.FSGroupPolicy != "" {
		out.group = *s.FSGroupPolicy
	}
	if s.NodeAllocatableUpdatePeriodSeconds != nil {
		out.refresh = time.Duration(*s.NodeAllocatableUpdatePeriodSeconds) * time.Second
	}
	out.modes = s.VolumeLifecycleModes
	out.tokens = s.TokenRequests
	out.tokensAsSecret = s.ServiceAccountTokenInSecrets != nil && *s.ServiceAccountTokenInSecrets
	return out
}

// checkMode returns an error if the driver does not support a volume's lifecycle mode. A driver
// without a CSIDriver supports only PersistentVolumes.
func (s settings) checkMode(a *podvolumes.CSIAttributes) error {
	mode := storagev1.VolumeLifecyclePersistent
	if a.Ephemeral {
		mode = storagev1.VolumeLifecycleEphemeral
	}
	switch {
	case !s.exists && a.Ephemeral:
		return fmt.Errorf("CSI driver %s has no CSIDriver object, but inline volumes require one that lists %q in spec.volumeLifecycleModes", s.driver, mode)
	case s.exists && !slices.Contains(s.modes, mode):
		return fmt.Errorf("CSI driver %s does not support this volume mode: spec.volumeLifecycleModes of its CSIDriver lists %q, not %q", s.driver, s.modes, mode)
	}
	return nil
}

// volumeContext returns the volume context for NodePublishVolume. Service account tokens are added to the
// context or, if the driver requests that, to the map secrets.
func (h *Host) volumeContext(ctx context.Context, v *podvolumes.Volume, driverSettings settings, secrets map[string]string) (map[string]string, error) {
	volumeContext := map[string]string{}
	maps.Copy(volumeContext, v.CSI.Context)
	if driverSettings.podInfo {
		maps.Copy(volumeContext, map[string]string{
			"csi.storage.k8s.io/pod.name":            v.Pod.Name,
			"csi.storage.k8s.io/pod.namespace":       v.Pod.Namespace,
			"csi.storage.k8s.io/pod.uid":             string(v.PodUID),
			"csi.storage.k8s.io/serviceAccount.name": v.CSI.ServiceAccount,
			"csi.storage.k8s.io/ephemeral":           strconv.FormatBool(v.CSI.Ephemeral),
		})
	}
	tokens, err := h.tokens(ctx, v, driverSettings.tokens)
	if err != nil || tokens == "" {
		return volumeContext, err
	}
	const key = "csi.storage.k8s.io/serviceAccount.tokens"
	if driverSettings.tokensAsSecret {
		secrets[key] = tokens
	} else {
		volumeContext[key] = tokens
	}
	return volumeContext, nil
}

// tokens returns the service account tokens that a driver requests, as JSON by audience, or "" if
// it requests none.
func (h *Host) tokens(ctx context.Context, v *podvolumes.Volume, requests []storagev1.TokenRequest) (string, error) {
	if len(requests) == 0 {
		return "", nil
	}
	all := map[string]authenticationv1.TokenRequestStatus{}
	for _, request := range requests {
		tokenRequest := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
			Audiences: []string{}, ExpirationSeconds: request.ExpirationSeconds,
			BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: v.Pod.Name, UID: v.PodUID},
		}}
		if request.Audience != "" {
			tokenRequest.Spec.Audiences = []string{request.Audience}
		}
		resp, err := h.cfg.Objects.Token(ctx, v.Pod.Namespace, v.CSI.ServiceAccount, tokenRequest)
		if err != nil {
			ref := podvolumes.Ref{Kind: podvolumes.RefServiceAccount, Namespace: v.Pod.Namespace, Name: v.CSI.ServiceAccount}
			return "", &podvolumes.WaitingError{Ref: ref, Volume: v.Name, Err: err}
		}
		all[request.Audience] = resp.Status
	}

	data, err := json.Marshal(all)
	if err != nil {
		return "", fmt.Errorf("encode tokens: %w", err)
	}
	return string(data), nil
}
