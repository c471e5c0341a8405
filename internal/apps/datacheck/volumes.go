package datacheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// dirTimeout bounds the read of a host directory. An edit may be what moves an application off a dead mount.
const dirTimeout = 15 * time.Second

// contents is what the node can see at a location.
type contents int

const (
	// unknown is a network volume, a raw device, a claim with a data source, or a directory that cannot be read.
	unknown contents = iota
	// absent is a path that does not exist, or a claim that is yet to get a new volume.
	absent
	emptyDir
	filledDir
	singleFile
	// device is a claim's filesystem on a device, which is mounted only for its pods.
	device
)

func (c contents) isEmpty() bool { return c == absent || c == emptyDir }

// A volumeView has the claims and volumes of the node, as they will be once some documents are applied.
type volumeView struct {
	checker *Checker
	// live are the claims in the API. claims has the new ones too, and names the volume that each will get.
	live, claims map[types.NamespacedName]*v1.PersistentVolumeClaim
	dirs         poddata.Directories
	// liveVolumes are the names of the PersistentVolumes in the API.
	liveVolumes sets.Set[string]
}

func (c *Checker) readVolumes(ctx context.Context, docs []manifest.Document) (*volumeView, error) {
	claims, err := c.Cluster.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list claims: %w", err)
	}
	volumeList, err := c.Cluster.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	classes, err := c.Cluster.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list StorageClasses: %w", err)
	}

	s := &volumeView{checker: c, live: map[types.NamespacedName]*v1.PersistentVolumeClaim{}, claims: claimsIn(docs), dirs: poddata.Directories{}}
	for _, claim := range claims.Items {
		s.live[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = &claim
	}
	maps.Copy(s.claims, s.live)

	volumes := map[string]*v1.PersistentVolume{}
	for _, d := range docs {
		if volume, ok := d.Object.(*v1.PersistentVolume); ok {
			volumes[volume.Name] = volume.DeepCopy()
			volumes[volume.Name].Status.Phase = v1.VolumeAvailable
		}
	}
	s.liveVolumes = sets.New[string]()
	for _, volume := range volumeList.Items {
		s.liveVolumes.Insert(volume.Name)
		volumes[volume.Name] = &volume
	}
	var defaultClass *string
	for _, class := range classes.Items {
		if class.Annotations["storageclass.kubernetes.io/is-default-class"] == "true" {
			defaultClass = &class.Name
		}
	}
	s.bind(volumes, defaultClass)
	return s, nil
}

// Directories returns the directories that the claims will have once some documents are applied.
func (c *Checker) Directories(ctx context.Context, docs []manifest.Document) (poddata.Directories, error) {
	s, err := c.readVolumes(ctx, docs)
	if err != nil {
		return nil, err
	}
	return s.dirs, nil
}

// claimsIn returns copies of the claims that the documents define, also by claim templates.
func claimsIn(docs []manifest.Document) map[types.NamespacedName]*v1.PersistentVolumeClaim {
	claims := map[types.NamespacedName]*v1.PersistentVolumeClaim{}
	for _, d := range docs {
		add := func(name string, claim v1.PersistentVolumeClaim) {
			claim.Namespace, claim.Name = d.Key.Namespace, name
			claims[types.NamespacedName{Namespace: claim.Namespace, Name: name}] = &claim
		}
		switch obj := d.Object.(type) {
		case *v1.PersistentVolumeClaim:
			add(obj.Name, *obj)
		case *appsv1.StatefulSet:
			for _, template := range obj.Spec.VolumeClaimTemplates {
				if selector := obj.Spec.Selector; selector != nil {
					template.Labels = labels.Merge(template.Labels, selector.MatchLabels) // as its controller does
				}
				for replica := range rollout.SpecsOf(d) {
					add(template.Name+"-"+poddata.ReplicaName(obj, int32(replica)), template)
				}
			}
		}
	}
	return claims
}

// bind predicts which existing volume each unbound claim gets, and finds the directories of all claims.
func (s *volumeView) bind(volumes map[string]*v1.PersistentVolume, defaultClass *string) {
	sorted := slices.SortedFunc(maps.Values(volumes), func(a, b *v1.PersistentVolume) int { return cmp.Compare(a.Name, b.Name) })
	taken := map[string]*v1.PersistentVolume{}
	for name, claim := range s.claims {
		if !isReservedForOther(volumes[claim.Spec.VolumeName], name) {
			taken[claim.Spec.VolumeName] = nil
		}
	}

	for _, name := range slices.SortedFunc(maps.Keys(s.claims), func(a, b types.NamespacedName) int { return cmp.Compare(a.String(), b.String()) }) {
		claim := s.claims[name]
		if claim.Spec.VolumeName == "" {
			claim.Spec.StorageClassName = cmp.Or(claim.Spec.StorageClassName, defaultClass)
			candidates := filter(sorted, func(v *v1.PersistentVolume) bool { return storagehelpers.CheckAccessModes(claim, v) })
			// The only error is an invalid selector, which the parser rejects.
			if volume, _ := storagehelpers.FindMatchingVolume(claim, candidates, nil, taken, false, true); volume != nil {
				claim.Spec.VolumeName = volume.Name
				taken[volume.Name] = volume
			}
		}
		if volume := volumes[claim.Spec.VolumeName]; volume != nil && !isReservedForOther(volume, name) {
			s.dirs.Add(name, volume)
		}
	}
}

// isReservedForOther reports whether a volume, which may be nil, is for a claim of another namespace. Any claim can name it.
func isReservedForOther(volume *v1.PersistentVolume, claim types.NamespacedName) bool {
	return volume != nil && volume.Spec.ClaimRef != nil && volume.Spec.ClaimRef.Namespace != claim.Namespace
}

// isBound reports false for a location in a claim that is missing or has no volume yet.
func (s *volumeView) isBound(l poddata.Location) bool {
	name, _, isClaim := l.Claim()
	return !isClaim || (s.live[name] != nil && s.live[name].Status.Phase == v1.ClaimBound)
}

// isSame reports whether two locations are known to be the same data, such as a path through a symlink and its target.
func (s *volumeView) isSame(ctx context.Context, a, b poddata.Location) bool {
	a, b = s.dirs.Resolve(a), s.dirs.Resolve(b)
	pathA, isOnHostA := a.HostPath()
	pathB, isOnHostB := b.HostPath()
	return a == b || (isOnHostA && isOnHostB && s.checker.isSameFile(ctx, pathA, pathB))
}

// isSameFile reports false for a path on a mount that does not respond.
func (c *Checker) isSameFile(ctx context.Context, a, b string) bool {
	stat := func(name string) (fs.FileInfo, error) {
		// The key is that of inspectDir, so a dead mount costs only one timeout.
		return fscall.Do(ctx, &c.dirReads, name, dirTimeout, func() (fs.FileInfo, error) { return os.Stat(name) })
	}
	infoA, errA := stat(a)
	infoB, errB := stat(b)
	if errors.Is(errA, fs.ErrNotExist) && errors.Is(errB, fs.ErrNotExist) && path.Base(a) == path.Base(b) {
		return c.isSameFile(ctx, path.Dir(a), path.Dir(b)) // For example, no directory has the name of a subPathExpr.
	}
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// real returns where the files of a location are, without symlinks if their filesystem responds.
func (s *volumeView) real(ctx context.Context, l poddata.Location) poddata.Location {
	l = s.dirs.Resolve(l)
	if name, isOnHost := l.HostPath(); isOnHost {
		if resolved, err := fscall.Do(ctx, &s.checker.dirReads, name, dirTimeout, func() (string, error) { return fspath.Real(name), nil }); err == nil {
			return poddata.HostPath(resolved)
		}
	}
	return l
}

// relative returns the path of a location inside another, if it is there.
func (s *volumeView) relative(ctx context.Context, inner, outer poddata.Location) (string, bool) {
	inner, outer = s.real(ctx, inner), s.real(ctx, outer)
	if outer == "" || !outer.Contains(inner) {
		return "", false
	}
	return strings.TrimPrefix(string(inner[len(outer):]), "/"), true
}

func (s *volumeView) inspect(ctx context.Context, l poddata.Location) contents {
	name, _, _ := l.Claim()
	claim := s.claims[name]
	dir, isOnHost := s.dirs.Resolve(l).HostPath()
	switch {
	case !isOnHost && claim != nil && startsEmpty(claim.ObjectMeta, claim.Spec):
		return absent
	case !isOnHost:
		return unknown
	}

	found := s.checker.inspectDir(ctx, dir)
	if found == device && (claim == nil || ptr.Deref(claim.Spec.VolumeMode, "") == v1.PersistentVolumeBlock) {
		return unknown
	}
	return found
}

// withIdleReplicas returns an edit in which the StatefulSets have the replicas again that were scaled away. Their
// claims still have data, which the next scaling up would use.
func (s *volumeView) withIdleReplicas(e rollout.Edit) rollout.Edit {
	hasClaim := func(d manifest.Document, replica int32) bool {
		set, ok := d.Object.(*appsv1.StatefulSet)
		return ok && slices.ContainsFunc(set.Spec.VolumeClaimTemplates, func(template v1.PersistentVolumeClaim) bool {
			return s.live[types.NamespacedName{Namespace: d.Key.Namespace, Name: template.Name + "-" + poddata.ReplicaName(set, replica)}] != nil
		})
	}
	var replicas int32
	for slices.ContainsFunc(e.Before, func(d manifest.Document) bool { return hasClaim(d, replicas) }) {
		replicas++
	}

	scale := func(docs []manifest.Document) []manifest.Document {
		docs = slices.Clone(docs)
		for i, d := range docs {
			if set, ok := d.Object.(*appsv1.StatefulSet); ok && !isScaledToZero(d) && rollout.ReplicasOf(d) < replicas {
				set = set.DeepCopy()
				set.Spec.Replicas = &replicas
				docs[i].Object = set
			}
		}
		return docs
	}
	e.Before, e.After = scale(e.Before), scale(e.After)
	return e
}

func startsEmpty(meta metav1.ObjectMeta, spec v1.PersistentVolumeClaimSpec) bool {
	recovers := cmp.Or(meta.Annotations[lifecycle.AnnRecover], lifecycle.RecoverNone) != lifecycle.RecoverNone
	return spec.VolumeName == "" && spec.DataSource == nil && spec.DataSourceRef == nil && !recovers
}

// IsMissing reports whether a path of the host is known not to exist.
func (c *Checker) IsMissing(ctx context.Context, name string) bool {
	return c.inspectDir(ctx, name) == absent
}

// inspectDir returns unknown for a directory on a mount that does not respond.
func (c *Checker) inspectDir(ctx context.Context, name string) contents {
	found, err := fscall.Do(ctx, &c.dirReads, name, dirTimeout, func() (contents, error) { return readDir(name), nil })
	if err != nil {
		return unknown
	}
	return found
}

// countEntries returns the number of entries at the top of a location, up to maxEntries. It is maxEntries if that is unknown.
func (s *volumeView) countEntries(ctx context.Context, l poddata.Location) int {
	const maxEntries = 1000 // A pod chooses the size of its directories.
	dir, isOnHost := s.dirs.Resolve(l).HostPath()
	if !isOnHost {
		return maxEntries
	}
	names, err := fscall.Do(ctx, &s.checker.dirReads, dir, dirTimeout, func() ([]string, error) { return readNames(dir, maxEntries) })
	if err != nil {
		return maxEntries
	}
	return len(names)
}

func readDir(name string) contents {
	const namesPerRead = 8
	switch names, err := readNames(name, namesPerRead); {
	case errors.Is(err, fs.ErrNotExist):
		return absent
	case errors.Is(err, unix.ENOTDIR):
		if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
			return singleFile
		}
		return device
	case err != nil:
		return unknown
	case len(names) == 0:
		return emptyDir
	default:
		return filledDir
	}
}

// readNames returns those among the first n names in a directory that may be data.
func readNames(name string, n int) ([]string, error) {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	names, err := dir.Readdirnames(n)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	return slices.DeleteFunc(names, isNeverData), err
}

// isNeverData reports whether a name at the top of a volume is the filesystem's or the node's. The node's are the
// trash, and what an interrupted copy has written.
func isNeverData(name string) bool {
	return name == "lost+found" || strings.HasPrefix(name, ".holdfast-")
}
