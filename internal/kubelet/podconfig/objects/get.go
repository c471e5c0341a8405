package objects

import (
	"cmp"
	"context"
	"fmt"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// resources maps kinds to the names that upstream uses in NotFound errors.
var resources = map[podvolumes.RefKind]schema.GroupResource{
	podvolumes.RefConfigMap:        {Resource: "configmaps"},
	podvolumes.RefSecret:           {Resource: "secrets"},
	podvolumes.RefClaim:            {Resource: "persistentvolumeclaims"},
	podvolumes.RefPersistentVolume: {Resource: "persistentvolumes"},
	podvolumes.RefCSIDriver:        {Group: storagev1.GroupName, Resource: "csidrivers"},
	podvolumes.RefRuntimeClass:     {Group: nodev1.GroupName, Resource: "runtimeclass"},
	podvolumes.RefTrustBundle:      {Group: certificatesv1.GroupName, Resource: "clustertrustbundles"},
}

// GetConfigMap returns a ConfigMap. If a pod has acquired it, it comes from the cache, after waiting for the
// first response if necessary. Otherwise it is read from the API server.
func (s *Store) GetConfigMap(ctx context.Context, namespace, name string) (*v1.ConfigMap, error) {
	return get[*v1.ConfigMap](ctx, s, podvolumes.Ref{Kind: podvolumes.RefConfigMap, Namespace: namespace, Name: name})
}

// GetSecret returns a Secret; see GetConfigMap.
func (s *Store) GetSecret(ctx context.Context, namespace, name string) (*v1.Secret, error) {
	return get[*v1.Secret](ctx, s, podvolumes.Ref{Kind: podvolumes.RefSecret, Namespace: namespace, Name: name})
}

// GetClaim returns a PersistentVolumeClaim; see GetConfigMap.
func (s *Store) GetClaim(ctx context.Context, namespace, name string) (*v1.PersistentVolumeClaim, error) {
	return get[*v1.PersistentVolumeClaim](ctx, s, podvolumes.Ref{Kind: podvolumes.RefClaim, Namespace: namespace, Name: name})
}

// GetPersistentVolume returns a PersistentVolume; see GetConfigMap. The pods that have acquired its
// bound claim acquire the volume too.
func (s *Store) GetPersistentVolume(ctx context.Context, name string) (*v1.PersistentVolume, error) {
	ref := podvolumes.Ref{Kind: podvolumes.RefPersistentVolume, Name: name}
	s.acquireWithClaim(ref)
	return get[*v1.PersistentVolume](ctx, s, ref)
}

// GetRuntimeClass returns a RuntimeClass; see GetConfigMap.
func (s *Store) GetRuntimeClass(ctx context.Context, name string) (*nodev1.RuntimeClass, error) {
	return get[*nodev1.RuntimeClass](ctx, s, podvolumes.Ref{Kind: podvolumes.RefRuntimeClass, Name: name})
}

// GetCSIDriver returns a CSIDriver; see GetConfigMap.
func (s *Store) GetCSIDriver(ctx context.Context, name string) (*storagev1.CSIDriver, error) {
	return get[*storagev1.CSIDriver](ctx, s, podvolumes.Ref{Kind: podvolumes.RefCSIDriver, Name: name})
}

// GetVolumeAttachment reads a VolumeAttachment from the API server. The node authorizer does not
// allow watching them.
func (s *Store) GetVolumeAttachment(ctx context.Context, name string) (*storagev1.VolumeAttachment, error) {
	return s.cfg.Client.VolumeAttachments.Get(ctx, name, metav1.GetOptions{})
}

// Token returns a service account token for a request. A cached token is reused while a fifth of
// its lifetime remains, and until it expires if renewal fails.
func (s *Store) Token(ctx context.Context, namespace, serviceAccount string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
	return s.tokens.get(ctx, namespace, serviceAccount, request)
}

// acquireWithClaim adds the users of a PersistentVolume's bound claim to the volume.
func (s *Store) acquireWithClaim(ref podvolumes.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	users := map[types.UID]bool{}
	for _, e := range s.mu.entries {
		claim, ok := e.object.(*v1.PersistentVolumeClaim)
		if !ok || claim.Spec.VolumeName != ref.Name {
			continue
		}
		for uid := range e.users {
			users[uid] = true
		}
	}
	for uid := range users {
		s.acquireLocked(uid, ref)
	}
}

func get[T runtime.Object](ctx context.Context, s *Store, ref podvolumes.Ref) (T, error) {
	var none T
	object, err := s.lookup(ctx, ref)
	if err != nil {
		return none, err
	}
	typed, ok := object.(T)
	if !ok {
		return none, fmt.Errorf("get %s: the API server sent a %T", ref, object)
	}
	return typed, nil
}

// lookup returns an acquired object from the cache, after waiting until its entry is ready. It reads any
// other object from the API server.
func (s *Store) lookup(ctx context.Context, ref podvolumes.Ref) (runtime.Object, error) {
	if s.bypassesCache(ref) {
		return s.direct(ctx, ref)
	}
	s.mu.Lock()
	e := s.mu.entries[ref]
	if e == nil {
		s.mu.Unlock()
		return s.direct(ctx, ref)
	}

	ready := e.ready
	requestedAt := e.requestedAt
	s.mu.Unlock()
	timeout, stop := s.fallbackTimer(ready, requestedAt)
	defer stop()
	select {
	case <-ready:
	case <-timeout:
	case <-e.stop: // the object was released during the wait
		return s.direct(ctx, ref)
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the first read of %s: %w", ref, context.Cause(ctx))
	}

	if err := s.checkConfirmed(e); err != nil {
		return nil, err
	}
	object, synced, err := s.last(e)
	switch {
	case !synced && err == nil:
		return s.fromCheckpoint(ref, fmt.Errorf("the API server has not returned %s yet", ref))
	case !synced:
		return s.fromCheckpoint(ref, err)
	case object == nil:
		return nil, apierrors.NewNotFound(resources[ref.Kind], ref.Name)
	}
	return object, nil
}

// checkConfirmed returns an error while an entry's cached object may not be served.
func (s *Store) checkConfirmed(e *entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !e.synced || !e.unconfirmed {
		return nil
	}
	return cmp.Or(e.outage, fmt.Errorf("the API server has not returned %s yet", e.ref))
}

// last returns an entry's cached state.
func (s *Store) last(e *entry) (object runtime.Object, synced bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return e.object, e.synced, e.err
}

// direct reads an object from the API server. If the server is unavailable, it falls back to the
// cache and then to the checkpoint.
func (s *Store) direct(ctx context.Context, ref podvolumes.Ref) (runtime.Object, error) {
	s.mu.Lock()
	e := s.mu.entries[ref]
	s.mu.Unlock()
	if s.cfg.Checkpoint != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
	}
	object, err := s.client(ref).get(ctx, metav1.GetOptions{})
	if err == nil {
		return object, nil
	}
	if e != nil && unavailable(err) {
		if object, synced, _ := s.last(e); synced && object != nil {
			return object, nil
		}
	}
	return s.fromCheckpoint(ref, err)
}

// GetServiceAccount reads a ServiceAccount from the API server.
func (s *Store) GetServiceAccount(ctx context.Context, namespace, name string) (*v1.ServiceAccount, error) {
	return s.cfg.Client.ServiceAccounts(namespace).Get(ctx, name, metav1.GetOptions{})
}
