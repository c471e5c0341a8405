package preflight

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/nextstart"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// errUnknown makes package nextstart assume that an object or image is in order.
var errUnknown = errors.New("another check decides that")

// checkObstacles holds an edit that stops a serving pod, if the kubelet would not start the new pod. It uses the
// list by which the node warns that a running pod would not start again.
func (r *run) checkObstacles(ctx context.Context) error {
	for _, next := range r.interrupted {
		pod := next.startingPod()
		for _, o := range nextstart.Obstacles(ctx, r.nodeAfterEdit(ctx, next.doc.Key), []*v1.Pod{pod})[pod.UID] {
			r.hold(next.doc, hostPathField(next.doc, o.HostPathVolume), wouldNotStart+o.Cause, o.Remedy)
		}
	}
	return ctx.Err() // After the end of ctx, the obstacles are incomplete.
}

// startingPod returns a new pod as the kubelet would get it.
func (next *replacement) startingPod() *v1.Pod {
	template, _ := newPod(next.doc)
	pod := cmp.Or(next.pod, template).DeepCopy()
	pod.UID = "new"
	pod.Spec.RuntimeClassName = cmp.Or(pod.Spec.RuntimeClassName, template.Spec.RuntimeClassName) // see detachAdded

	// The controller and the node have yet to set the fields that variables refer to, such as labels and addresses.
	for _, c := range criconfig.Containers(pod) {
		for i, variable := range c.Env {
			if from := variable.ValueFrom; from != nil && (from.FieldRef != nil || from.ResourceFieldRef != nil) {
				c.Env[i] = v1.EnvVar{Name: variable.Name, Value: "unknown"}
			}
		}
	}
	return pod
}

// nodeAfterEdit returns the node as the new pods of a workload will find it. It leaves capacity and placement to
// checkReplacements, and images to checkImages.
func (r *run) nodeAfterEdit(ctx context.Context, workload manifest.Key) nextstart.Node {
	n := nextstart.Node{
		Admission:       podadmit.Node{AppArmor: hoststats.AppArmor(), UnsafeSysctls: r.Settings.Kubelet.AllowedUnsafeSysctls},
		Object:          func(ref podvolumes.Ref) (runtime.Object, error) { return r.objectAfterEdit(ctx, workload, ref) },
		Image:           func(string) (*runtimeapi.Image, error) { return nil, errUnknown },
		NeedsPullSecret: func(string, *runtimeapi.Image) bool { return false },
		Status:          func(types.UID) *observed.Status { return nil },
		CheckHandler:    func(name string) error { return runtimehost.CheckHandlerProgram(r.Settings.RuntimeHandlers, name) },
		HostPathMissing: func(path string) bool {
			return r.isMissing(ctx, path) && !r.mayCreate(poddata.HostPath(path), workload)
		},
		ProfileDir: r.seccompDir(),
		ProfileMissing: func(name string) bool {
			return r.Data.IsMissing(ctx, filepath.Join(r.seccompDir(), name)) && !r.mayInstallProfiles()
		},
	}
	for _, node := range r.snapshot.Nodes() {
		n.Handlers = node.Status.RuntimeHandlers
	}
	return n
}

// objectAfterEdit returns an object that a pod refers to, as it will be once the edit is applied. It never reports
// that the object is missing: checkReferences and the dry run decide that, and know what the edit may create.
func (r *run) objectAfterEdit(ctx context.Context, workload manifest.Key, ref podvolumes.Ref) (runtime.Object, error) {
	key := manifest.Key{Kind: string(ref.Kind), Namespace: ref.Namespace, Name: ref.Name}
	if ref.Kind == podvolumes.RefRuntimeClass {
		key.Group = "node.k8s.io"
		if d, isDefined := rollout.Find(slices.Concat(r.After, r.Expected), key); isDefined {
			return d.Object, nil
		}
		class, err := r.Cluster.Client.NodeV1().RuntimeClasses().Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return nil, errUnknown
		}
		return class, nil
	}

	// Another application's pod keeps the keys that it needs. checkReferences knows whether that application gives them up.
	if _, isOwn := rollout.Find(r.After, workload); !isOwn {
		return nil, errUnknown
	}
	if _, isDefined := rollout.Find(r.After, key); ref.Kind == podvolumes.RefServiceAccount || (!isDefined && r.mayProduce(key)) {
		return nil, errUnknown
	}
	live, err := r.Cluster.Data(ctx, key)
	data := live.After(rollout.Edit{After: r.Expected}, key).After(r.Edit, key)
	switch {
	case err != nil || data == nil:
		return nil, errUnknown
	case ref.Kind == podvolumes.RefSecret:
		return &v1.Secret{Data: data}, nil
	}
	configMap := &v1.ConfigMap{Data: map[string]string{}}
	for name, value := range data {
		configMap.Data[name] = string(value)
	}
	return configMap, nil
}

func (r *run) seccompDir() string { return filepath.Join(r.Instance.KubeletDir(), "seccomp") }

// mayInstallProfiles reports whether the edit starts a hook or a container that can write the kubelet's seccomp
// directory, under its real or its standard path.
func (r *run) mayInstallProfiles() bool {
	canWrite := func(m poddata.Mount) bool {
		if m.Volume.HostPath == nil || !m.Writable {
			return false
		}
		mounted := poddata.HostPath(m.Volume.HostPath.Path)
		return mounted.Overlaps(poddata.HostPath(r.seccompDir())) || mounted.Overlaps(poddata.HostPath("/var/lib/kubelet/seccomp"))
	}
	return r.Hook != "" || slices.ContainsFunc(r.Effects(), func(e rollout.Effect) bool {
		return e.Replaces && slices.ContainsFunc(rollout.MountsOf(e.Document), canWrite)
	})
}
