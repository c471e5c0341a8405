package podvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/component-helpers/storage/ephemeral"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Objects provides the API objects that volumes refer to. The error for a missing object satisfies
// apierrors.IsNotFound. Callers must not modify the results.
type Objects interface {
	GetConfigMap(ctx context.Context, namespace, name string) (*v1.ConfigMap, error)
	GetSecret(ctx context.Context, namespace, name string) (*v1.Secret, error)
	GetClaim(ctx context.Context, namespace, name string) (*v1.PersistentVolumeClaim, error)
	GetPersistentVolume(ctx context.Context, name string) (*v1.PersistentVolume, error)
	// TrustBundles returns all ClusterTrustBundles.
	TrustBundles(ctx context.Context) (*certificatesv1.ClusterTrustBundleList, error)
	// PodCertificate returns the certificate for a source of a pod's projected
	// volume, without waiting for one to be issued.
	PodCertificate(ctx context.Context, pod *v1.Pod, volume string, source int) (*Certificate, error)
	Token(ctx context.Context, namespace, serviceAccount string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error)
}

// Host contains the node properties that volumes depend on.
type Host struct {
	Allocatable v1.ResourceList // the default for limits that a container does not set
	// Labels are matched against a PersistentVolume's node affinity. If nil, the affinity is not
	// checked.
	Labels map[string]string
	// Attaches reports whether a CSI driver's volumes must be attached to the node. It must not
	// block. If nil, all drivers require attachment.
	Attaches func(driver string) bool
	// Confine, if not nil, prevents pods from writing to the host. It returns the path that a pod gets in
	// place of a host path, and whether the pod may only read the returned path. ownData is set if the pod
	// expects its own data at the host path: in a PersistentVolume, or a hostPath of type DirectoryOrCreate.
	Confine func(path string, ownData bool) (_ string, readOnly bool)
	// Standalone means that the node is in no cluster. A local volume then grows only when its claim does.
	Standalone bool
	// EnforceReadOnlyMany makes a volume read-only if ReadOnlyMany is its only access mode.
	EnforceReadOnlyMany bool
}

// Resolve resolves a pod's volume against the API objects that it refers to. The error matches
// ErrWaiting if an object is missing, not ready or unavailable.
func Resolve(ctx context.Context, pod *v1.Pod, v *v1.Volume, objects Objects, host Host) (Volume, error) {
	if err := Supported(v); err != nil {
		return Volume{}, fmt.Errorf("%s: %w", Describe(v.Name), err)
	}
	r := resolver{pod, v, objects, host}
	kind, _ := KindOf(v)
	out := Volume{ID: ID{Kind: kind, Dir: v.Name}, Name: v.Name, Pod: types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}, PodUID: pod.UID}
	if sc := pod.Spec.SecurityContext; sc != nil {
		out.FSGroup = sc.FSGroup
		if sc.FSGroupChangePolicy != nil {
			out.FSPolicy = *sc.FSGroupChangePolicy
		}
	}

	switch {
	case v.EmptyDir != nil:
		out.Medium = v.EmptyDir.Medium
		out.Mode = v.EmptyDir.Mode
		out.Propagated = propagated(pod, v.Name)
		out.OwnUsers = pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers
		out.SizeLimit = MemorySize(pod, v.EmptyDir, host.Allocatable)
		if limit := DiskLimit(v); limit != nil {
			out.SizeLimit = limit.Value()
		}
		return r.hugePages(out)
	case v.HostPath != nil:
		return r.hostPath(out, v.HostPath)
	case v.NFS != nil:
		return r.nfs(out, v.NFS), nil
	case v.CSI != nil:
		return r.csiInline(out, v.CSI), nil
	case v.PersistentVolumeClaim != nil, v.Ephemeral != nil:
		return r.claim(ctx, out)
	}

	files, err := r.files(ctx)
	if err != nil {
		return Volume{}, err
	}
	out.Files = files
	out.Nested = nestedMountpoints(pod, v.Name)
	return out, nil
}

// resolver resolves one volume of one pod.
type resolver struct {
	pod     *v1.Pod
	volume  *v1.Volume
	objects Objects
	host    Host
}

// waiting returns a [WaitingError] for the named object, with the cause err.
func (r resolver) waiting(kind RefKind, name string, err error) error {
	ref := Ref{kind, r.pod.Namespace, name}
	if kind == RefPersistentVolume || kind == RefTrustBundle {
		ref.Namespace = ""
	}
	return &WaitingError{ref, r.volume.Name, err}
}

// hugePages completes an emptyDir whose medium is huge pages.
func (r resolver) hugePages(out Volume) (Volume, error) {
	if !IsHugePages(out.Medium) {
		return out, nil
	}
	var err error
	out.PageSize, err = hugePageSize(r.pod, out.Medium)
	if err != nil {
		return Volume{}, fmt.Errorf("%s: %w", Describe(r.volume.Name), err)
	}
	if limit := r.volume.EmptyDir.SizeLimit; limit != nil {
		out.SizeLimit = limit.Value()
	}
	return out, nil
}

// hostPath resolves a hostPath volume. As upstream, fsGroup does not apply.
func (r resolver) hostPath(out Volume, source *v1.HostPathVolumeSource) (Volume, error) {
	if err := r.checkAbsolute("hostPath.path", source.Path); err != nil {
		return Volume{}, err
	}
	out.Kind = HostPath
	out.HostPath = filepath.Clean(source.Path)
	if source.Type != nil {
		out.HostPathType = *source.Type
	}
	out.HostData = IsHostData(r.pod, r.volume.Name, source)
	out.BySubPath = bySubPath(r.pod, r.volume.Name)
	out.FSGroup = nil
	return r.confine(out), nil
}

// IsHostData returns [Volume.HostData] for a pod's volume, whose source is in the pod or in a PersistentVolume. A pod
// that requests mount propagation expects a mount to appear later, or creates that mount itself.
func IsHostData(pod *v1.Pod, volume string, source *v1.HostPathVolumeSource) bool {
	return hostvolume.ClassOf(source).IsData() && !propagated(pod, volume)
}

// confine prevents a pod from writing to the host, if [Host.Confine] is set.
func (r resolver) confine(out Volume) Volume {
	if r.host.Confine == nil {
		return out
	}
	ownData := out.PV != nil || out.HostPathType == v1.HostPathDirectoryOrCreate
	path, readOnly := r.host.Confine(out.HostPath, ownData)
	out.HostPath = path
	out.ReadOnly = out.ReadOnly || readOnly
	return out
}

// checkAbsolute rejects a relative path, whose meaning would depend on the kubelet's working directory.
func (r resolver) checkAbsolute(field, path string) error {
	if filepath.IsAbs(path) {
		return nil
	}
	return fmt.Errorf("%s: %s %q must be an absolute path", Describe(r.volume.Name), field, path)
}

// nfs resolves an NFS volume. As upstream, fsGroup does not apply.
func (r resolver) nfs(out Volume, source *v1.NFSVolumeSource) Volume {
	out.Kind = NFS
	out.NFSServer = source.Server
	out.NFSPath = source.Path
	out.ReadOnly = out.ReadOnly || source.ReadOnly
	out.FSGroup = nil
	return out
}

// claimProtection is the finalizer that a claim has while pods use it. A claim that is being
// deleted can be mounted as long as it has the finalizer, because one of those pods may need it
// again after a reboot.
const claimProtection = "kubernetes.io/pvc-protection"

// claim resolves the PersistentVolume that a claim is bound to.
func (r resolver) claim(ctx context.Context, out Volume) (Volume, error) {
	name := workload.ClaimName(r.pod, r.volume)
	claim, err := r.objects.GetClaim(ctx, r.pod.Namespace, name)
	if err != nil {
		return Volume{}, r.waiting(RefClaim, name, err)
	}
	if r.volume.Ephemeral != nil {
		// A claim of the same name that the pod does not own contains another workload's data.
		if err := ephemeral.VolumeIsForPod(r.pod, claim); err != nil {
			return Volume{}, r.waiting(RefClaim, name, err)
		}
	}
	if claim.DeletionTimestamp != nil && !slices.Contains(claim.Finalizers, claimProtection) {
		return Volume{}, r.waiting(RefClaim, name, errors.New("the claim is being deleted and cannot be used by a new pod"))
	}

	if claim.Status.Phase != v1.ClaimBound || claim.Spec.VolumeName == "" {
		return Volume{}, r.waiting(RefClaim, name, fmt.Errorf("not bound to a volume yet (phase %s)", cmp.Or(string(claim.Status.Phase), "unknown")))
	}
	pv, err := r.objects.GetPersistentVolume(ctx, claim.Spec.VolumeName)
	if err != nil {
		return Volume{}, r.waiting(RefPersistentVolume, claim.Spec.VolumeName, err)
	}
	if ref := pv.Spec.ClaimRef; ref == nil || ref.UID != claim.UID {
		return Volume{}, r.waiting(RefPersistentVolume, pv.Name, fmt.Errorf("not bound to claim %s/%s", claim.Namespace, claim.Name))
	}
	if err := SupportedPV(pv); err != nil {
		return Volume{}, fmt.Errorf("%s: %w", Describe(r.volume.Name), err)
	}

	if err := checkAffinity(pv.Spec.NodeAffinity, r.host.Labels); err != nil {
		return Volume{}, fmt.Errorf("%s: PersistentVolume %s is not for this node: %w", Describe(r.volume.Name), pv.Name, err)
	}
	if err := r.checkVolumeMode(pv); err != nil {
		return Volume{}, err
	}

	out.ReadOnly = ForcesReadOnly(pv) || r.host.EnforceReadOnlyMany && IsForReaders(pv)
	if r.onlyReads(name) {
		onHost := pv.Spec.Local != nil || pv.Spec.HostPath != nil
		out.ReadOnlyByPod = onHost && !out.ReadOnly && !hasOption(pv.Spec.MountOptions, "ro")
		out.ReadOnly = true
	}
	out.ExtraGroup = extraGroup(pv)
	out.Claim = claim
	out.PV = pv
	out.OncePod = slices.Equal(pv.Spec.AccessModes, []v1.PersistentVolumeAccessMode{v1.ReadWriteOncePod})
	switch {
	case pv.Spec.HostPath != nil:
		return r.hostPath(out, pv.Spec.HostPath)
	case pv.Spec.CSI != nil:
		return r.csiPersistent(out, claim, pv), nil
	}

	if pv.Spec.NFS != nil {
		out.Dir = pv.Name
		out.MountOptions = pv.Spec.MountOptions
		if options, ok := pv.Annotations[v1.MountOptionAnnotation]; ok { // The API allows it on no other supported kind.
			out.MountOptions = strings.Split(options, ",")
		}
		return r.nfs(out, pv.Spec.NFS), nil
	}
	if err := r.checkAbsolute("local.path of PersistentVolume "+pv.Name, pv.Spec.Local.Path); err != nil {
		return Volume{}, err
	}

	out.ID = ID{Kind: Local, Dir: pv.Name, Block: isBlock(pv)}
	out.HostPath = filepath.Clean(pv.Spec.Local.Path)
	if out.Block {
		out.FSGroup = nil // fsGroup does not apply to devices
	} else {
		out.MountOptions = pv.Spec.MountOptions
		if pv.Spec.Local.FSType != nil {
			out.FSType = *pv.Spec.Local.FSType
		}
	}
	out.GrowTo = growTo(claim, pv)
	if out.GrowTo == 0 && !r.host.Standalone && wasEnlarged(claim, pv) {
		out.GrowTo = pv.Spec.Capacity.Storage().Value()
		out.GrowthOptional = true
	}
	return r.confine(out), nil
}

// onlyReads reports whether each of the pod's volumes with this claim is read-only. Those volumes share one mount
// on the host, so if one is writable, only the containers' mounts of the others are read-only.
func (r resolver) onlyReads(claim string) bool {
	for _, v := range Used(r.pod) {
		if workload.ClaimName(r.pod, v) == claim && !isReadOnlyClaim(v) {
			return false
		}
	}
	return isReadOnlyClaim(r.volume)
}

func isReadOnlyClaim(v *v1.Volume) bool {
	return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
}

// ForcesReadOnly reports whether a PersistentVolume is read-only for every pod, although upstream lets pods write
// to it. That holds for nfs.readOnly, and for a ReadOnlyMany disk of the provisioner, which may offer such a disk again
// without a wipe. For other volumes, see [Host.EnforceReadOnlyMany].
func ForcesReadOnly(pv *v1.PersistentVolume) bool {
	if pv.Spec.NFS != nil {
		return pv.Spec.NFS.ReadOnly
	}
	isDiscovered := strings.HasPrefix(pv.Annotations[wellknown.AnnProvisionedBy], wellknown.DiskProvisionerPrefix)
	return isDiscovered && IsForReaders(pv)
}

// IsForReaders reports whether ReadOnlyMany is the only access mode of a PersistentVolume.
func IsForReaders(pv *v1.PersistentVolume) bool {
	return slices.Equal(pv.Spec.AccessModes, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany})
}

// groupAnnotation names a group that has access to the files of a PersistentVolume.
const groupAnnotation = "pv.beta.kubernetes.io/gid"

// extraGroup returns the group of [groupAnnotation], or nil. As upstream, a value that is no group is skipped.
func extraGroup(pv *v1.PersistentVolume) *int64 {
	gid, err := strconv.ParseUint(pv.Annotations[groupAnnotation], 10, 31)
	if err != nil {
		return nil
	}
	return new(int64(gid))
}

// checkVolumeMode returns upstream's error if a container uses a filesystem volume as a device, or
// the reverse.
func (r resolver) checkVolumeMode(pv *v1.PersistentVolume) error {
	mounts, devices := usedAs(r.pod, r.volume.Name)
	switch {
	case isBlock(pv) && mounts:
		return fmt.Errorf("volume %s has volumeMode Block, but is specified in volumeMounts", r.volume.Name)
	case !isBlock(pv) && devices:
		return fmt.Errorf("volume %s has volumeMode Filesystem, but is specified in volumeDevices", r.volume.Name)
	}
	return nil
}

func isBlock(pv *v1.PersistentVolume) bool {
	return pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == v1.PersistentVolumeBlock
}

// hasOption reports whether mount options, each of which may be a comma-separated list, include name.
func hasOption(options []string, name string) bool {
	return slices.Contains(strings.Split(strings.Join(options, ","), ","), name)
}

// isOptionalAndMissing reports whether err means that an optional object is missing.
func isOptionalAndMissing(flag *bool, err error) bool {
	return flag != nil && *flag && apierrors.IsNotFound(err)
}

// checkAffinity returns an error if a volume's node affinity does not match the node's labels. If
// labels is nil, the node's labels are not known yet, and every affinity matches.
func checkAffinity(affinity *v1.VolumeNodeAffinity, labels map[string]string) error {
	if labels == nil || affinity == nil || affinity.Required == nil {
		return nil
	}
	matches, err := nodeaffinity.NewLazyErrorNodeSelector(affinity.Required).Match(&v1.Node{ObjectMeta: metav1.ObjectMeta{Labels: labels}})
	if matches {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.New("no matching NodeSelectorTerms")
}

// propagated reports whether a container mounts the volume with mount propagation.
func propagated(pod *v1.Pod, volume string) bool {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if m.Name == volume && m.MountPropagation != nil && *m.MountPropagation != v1.MountPropagationNone {
				return true
			}
		}
	}
	return false
}

// bySubPath reports whether the containers of a pod mount a volume, and only through subPaths.
func bySubPath(pod *v1.Pod, volume string) (isMounted bool) {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if m.Name != volume {
				continue
			}
			if m.SubPath == "" && m.SubPathExpr == "" {
				return false
			}
			isMounted = true
		}
	}
	return isMounted
}
