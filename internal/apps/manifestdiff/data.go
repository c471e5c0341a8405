package manifestdiff

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Note adds to the effect of a change.
func (c *Change) Note(effect string) {
	if c.Effect != "" {
		c.Effect += "; "
	}
	c.Effect += effect
}

// Erases adds an effect that erases data.
func (c *Change) Erases(effect string) {
	c.ErasesData = true
	c.Note(effect)
}

// stopPods records that the pods of a document stop, which erases their emptyDir and ephemeral volumes.
func (c *Change) stopPods(d manifest.Document) {
	c.StopsPods = true
	pod, _ := d.Pod()
	if pod == nil {
		return
	}
	var names []string
	for _, v := range pod.Spec.Volumes {
		isEmptyDirOnDisk := v.EmptyDir != nil && v.EmptyDir.Medium == v1.StorageMediumDefault
		if v.Ephemeral != nil || isEmptyDirOnDisk {
			names = append(names, v.Name)
		}
	}
	if len(names) > 0 {
		c.Erases("the data in these temporary volumes is erased: " + strings.Join(names, ", "))
	}
}

// noteData adds the effects of an update on claims and their data.
func (c *Change) noteData(before, after manifest.Document) {
	switch was := before.Object.(type) {
	case *appsv1.StatefulSet:
		c.noteSetClaims(was, after.Object.(*appsv1.StatefulSet))
	case *v1.PersistentVolume:
		const deletePolicy = v1.PersistentVolumeReclaimDelete
		now := after.Object.(*v1.PersistentVolume)
		if was.Spec.PersistentVolumeReclaimPolicy != deletePolicy && now.Spec.PersistentVolumeReclaimPolicy == deletePolicy {
			c.Erases("its data is erased when its claim is deleted, or at once if that has happened")
		}
	}
	mounted := claimNames(after)
	for _, name := range claimNames(before) {
		if !slices.Contains(mounted, name) {
			c.Note(fmt.Sprintf("claim %s is no longer mounted, and is retained with its data", name))
		}
	}
}

func (c *Change) noteSetClaims(before, after *appsv1.StatefulSet) {
	for i, now := range after.Spec.VolumeClaimTemplates {
		if i < len(before.Spec.VolumeClaimTemplates) {
			size := now.Spec.Resources.Requests.Storage()
			oldSize := before.Spec.VolumeClaimTemplates[i].Spec.Resources.Requests.Storage()
			if size.Cmp(*oldSize) > 0 {
				c.Note(fmt.Sprintf("the claims of template %s are expanded to %s", now.Name, size))
			}
		}
	}

	if len(after.Spec.VolumeClaimTemplates) == 0 {
		return
	}
	const deletePolicy = appsv1.DeletePersistentVolumeClaimRetentionPolicyType
	// The parser has defaulted both policies, so neither is nil.
	was := before.Spec.PersistentVolumeClaimRetentionPolicy
	now := after.Spec.PersistentVolumeClaimRetentionPolicy
	first, end := ordinals(before)
	nowFirst, nowEnd := ordinals(after)
	hadReplicas := first < end
	losesOrdinals := nowFirst > first || nowEnd < end
	if now.WhenScaled == deletePolicy && hadReplicas && losesOrdinals {
		c.Erases("the data of the removed replicas is erased, because whenScaled is Delete")
	}

	if now.WhenDeleted == deletePolicy && was.WhenDeleted != deletePolicy {
		c.Note("from now on, deleting it with kubectl erases the data of its claims")
	}
}

// ordinals returns the half-open range of a StatefulSet's pods.
func ordinals(set *appsv1.StatefulSet) (first, end int32) {
	if set.Spec.Ordinals != nil {
		first = set.Spec.Ordinals.Start
	}
	return first, first + *set.Spec.Replicas
}

func claimNames(d manifest.Document) []string {
	pod, _ := d.Pod()
	if pod == nil {
		return nil
	}
	return workload.PersistentClaims(&pod.Spec)
}
