package podsync

import (
	"context"

	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/configuse"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
)

// An objectSnapshot reads each ConfigMap and Secret of a namespace at most once. A container's
// environment and its fingerprint thus come from the same versions.
type objectSnapshot struct {
	objects    objects
	namespace  string
	configMaps map[string]result[*v1.ConfigMap]
	secrets    map[string]result[*v1.Secret]
}

type result[T any] struct {
	object T
	err    error
}

func (r *run) newObjectSnapshot() objectSnapshot {
	return objectSnapshot{
		objects:    r.s.cfg.Objects,
		namespace:  r.pod.Namespace,
		configMaps: map[string]result[*v1.ConfigMap]{},
		secrets:    map[string]result[*v1.Secret]{},
	}
}

func (s objectSnapshot) configMap(ctx context.Context, name string) (*v1.ConfigMap, error) {
	got, read := s.configMaps[name]
	if !read {
		got.object, got.err = s.objects.GetConfigMap(ctx, s.namespace, name)
		s.configMaps[name] = got
	}
	return got.object, got.err
}

func (s objectSnapshot) secret(ctx context.Context, name string) (*v1.Secret, error) {
	got, read := s.secrets[name]
	if !read {
		got.object, got.err = s.objects.GetSecret(ctx, s.namespace, name)
		s.secrets[name] = got
	}
	return got.object, got.err
}

// addFingerprint records on a container which values of ConfigMaps and Secrets it starts with.
func (r *run) addFingerprint(ctx context.Context, config *runtimeapi.ContainerConfig, c *v1.Container, snapshot objectSnapshot) {
	if r.s.cfg.FingerprintKey == nil {
		return
	}
	get := func(ref podvolumes.Ref) (apiruntime.Object, error) {
		if ref.Kind == podvolumes.RefSecret {
			return snapshot.secret(ctx, ref.Name)
		}
		return snapshot.configMap(ctx, ref.Name)
	}
	if fingerprint := configuse.Fingerprint(r.pod, c, get, r.s.cfg.FingerprintKey); fingerprint != "" {
		config.Annotations[runtimelabels.ConfigFingerprint] = fingerprint
	}
}
