package kubelet

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/nextstart"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// NextStartProblems returns warnings about running pods that would not start again, or would start
// with other values of their ConfigMaps and Secrets. Most of what it needs is cached: it sends one
// request for each image, ServiceAccount and immutable object in use.
//
// checkHandler returns an error if the program of a runtime handler cannot be run.
func (k *Kubelet) NextStartProblems(ctx context.Context, checkHandler func(name string) error) []health.Problem {
	terminating := func(pod *v1.Pod) bool { return pod.DeletionTimestamp != nil || k.IsTerminating(pod.UID) }
	pods := slices.DeleteFunc(k.Pods(), terminating)
	if len(pods) == 0 {
		return nil
	}
	node := k.env.nodeInfo.Node()
	var handlers []v1.NodeRuntimeHandler
	if node != nil {
		handlers = node.Status.RuntimeHandlers
	}
	profileDir := filepath.Join(k.env.Dir, "seccomp")
	return nextstart.Problems(ctx, nextstart.Node{
		Handlers:  handlers,
		Admission: podadmit.Node{Node: node, AppArmor: hoststats.AppArmor(), UnsafeSysctls: k.env.UnsafeSysctls},
		Object: memoize(func(ref podvolumes.Ref) (apiruntime.Object, error) {
			if ref.Kind == podvolumes.RefServiceAccount { // the store does not watch ServiceAccounts
				return k.objects.store.GetServiceAccount(ctx, ref.Namespace, ref.Name)
			}
			return k.objects.store.Current(ctx, ref)
		}),
		Image: memoize(func(ref string) (*runtimeapi.Image, error) {
			return k.env.runtime.client.Image(ctx, ref)
		}),
		NeedsPullSecret: k.pods.syncer.NeedsPullSecret,
		CheckHandler:    checkHandler,
		HostPathMissing: func(path string) bool {
			if confine := k.env.ConfineHostPath; confine != nil {
				path, _ = confine(filepath.Clean(path), false)
			}
			return k.isMissing(ctx, path)
		},
		ProfileDir: profileDir,
		ProfileMissing: func(name string) bool {
			return k.isMissing(ctx, filepath.Join(profileDir, name))
		},
		Status: func(uid types.UID) *observed.Status {
			status, _ := k.env.runtime.cache.Get(uid) // a failed inspection still returns the last known status
			return status
		},
		FingerprintKey: k.env.FingerprintKey,
	}, pods)
}

// memoize returns a function that calls get at most once for each key. It is not safe for concurrent use.
func memoize[K comparable, V any](get func(K) (V, error)) func(K) (V, error) {
	results := map[K]func() (V, error){}
	return func(key K) (V, error) {
		if results[key] == nil {
			results[key] = sync.OnceValues(func() (V, error) { return get(key) })
		}
		return results[key]()
	}
}

// statTimeout bounds the wait for a path, which may be on a filesystem that hangs.
const statTimeout = 500 * time.Millisecond

// isMissing reports whether a path is known not to exist.
func (k *Kubelet) isMissing(ctx context.Context, path string) bool {
	_, err := fscall.Do(ctx, &k.statCalls, path, statTimeout, func() (fs.FileInfo, error) { return os.Stat(path) })
	return errors.Is(err, fs.ErrNotExist)
}
