package rollout

import (
	"bytes"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An Edit replaces the documents of a group, which is a manifest file, a kustomization or a Helm release.
type Edit struct {
	Before, After []manifest.Document
	// Others are the documents of other groups, and static pods. They may use the group's
	// ConfigMaps and Secrets.
	Others []manifest.Document
}

// Find returns the document with a key.
func Find(docs []manifest.Document, key manifest.Key) (manifest.Document, bool) {
	i := slices.IndexFunc(docs, func(d manifest.Document) bool { return d.Key == key })
	if i < 0 {
		return manifest.Document{}, false
	}
	return docs[i], true
}

// Changed returns the documents that are in both versions, and differ.
func (e Edit) Changed() []manifest.Edit {
	var changed []manifest.Edit
	for _, d := range e.After {
		if old, ok := Find(e.Before, d.Key); ok && !bytes.Equal(old.Written, d.Written) {
			changed = append(changed, manifest.Edit{Old: old, New: d})
		}
	}
	return changed
}

// Added returns the documents that only the new version has.
func (e Edit) Added() []manifest.Document { return without(e.After, e.Before) }

// Removed returns the documents that only the old version has.
func (e Edit) Removed() []manifest.Document { return without(e.Before, e.After) }

func without(docs, others []manifest.Document) []manifest.Document {
	return slices.DeleteFunc(slices.Clone(docs), func(d manifest.Document) bool {
		_, found := Find(others, d.Key)
		return found
	})
}

// An effect is what an edit does to the pods of one document.
type effect struct {
	doc manifest.Document
	// live is the object that runs the pods before the edit. It differs from doc after a rename.
	live health.Object
	// changesTemplate is set if the edit changes the pod template.
	changesTemplate bool
	// changesConfig is set if the edit changes or removes a ConfigMap or Secret that the pods use.
	changesConfig bool
}

// effects returns the documents whose existing pods the edit concerns, in any group.
func (e Edit) effects() []effect {
	edited := map[manifest.Key]bool{}
	for _, d := range e.Removed() {
		edited[d.Key] = true
	}

	templates := map[manifest.Key]bool{}
	for _, c := range e.Changed() {
		edited[c.New.Key] = true
		templates[c.New.Key] = changesTemplate(c)
	}
	isEdited := func(key manifest.Key) bool { return edited[key] }

	var effects []effect
	existing := without(e.After, e.Added())
	for _, d := range slices.Concat(existing, e.Others) {
		usesEdited := slices.ContainsFunc(ConfigOf(d), isEdited)
		found := effect{doc: d, live: ObjectOf(d.Key), changesTemplate: templates[d.Key], changesConfig: usesEdited}
		if found.changesTemplate || found.changesConfig {
			effects = append(effects, found)
		}
	}

	for _, d := range e.Added() {
		if old, isRenamed := e.predecessorOf(d); isRenamed {
			effects = append(effects, effect{doc: d, live: ObjectOf(old), changesTemplate: true})
		}
	}
	return effects
}

// Affected returns the Deployments, StatefulSets and DaemonSets whose pods the edit concerns.
func (e Edit) Affected() []manifest.Document {
	var docs []manifest.Document
	for _, effect := range e.effects() {
		if isServer(effect.doc.Key) {
			docs = append(docs, effect.doc)
		}
	}
	return docs
}

// IsRename reports whether an added document may replace a removed document. That is so if the edit removes
// a document of the same kind, or the predecessor of the added document.
func (e Edit) IsRename(added manifest.Key) bool {
	if d, ok := Find(e.After, added); ok {
		if _, hasPredecessor := e.predecessorOf(d); hasPredecessor {
			return true
		}
	}
	hasSameKind := func(d manifest.Document) bool { return d.Key.Group == added.Group && d.Key.Kind == added.Kind }
	return slices.ContainsFunc(e.Removed(), hasSameKind)
}

// predecessorOf returns the server that an added server replaces. A server is a Deployment, StatefulSet or
// DaemonSet. The predecessor is a removed server of any kind that has the same name, or whose pods have the
// same labels.
func (e Edit) predecessorOf(added manifest.Document) (manifest.Key, bool) {
	newPod, _ := added.Pod()
	if newPod == nil || !isServer(added.Key) {
		return manifest.Key{}, false
	}
	for _, removed := range e.Removed() {
		oldPod, _ := removed.Pod()
		wasServer := oldPod != nil && isServer(removed.Key)
		if !wasServer || removed.Key.Namespace != added.Key.Namespace {
			continue
		}
		if removed.Key.Name == added.Key.Name || maps.Equal(oldPod.Labels, newPod.Labels) {
			return removed.Key, true
		}
	}
	return manifest.Key{}, false
}

// scaledUp returns the workloads to which the edit adds pods that can write to persistent volumes.
func (e Edit) scaledUp() []manifest.Document {
	var docs []manifest.Document
	for _, c := range e.Changed() {
		addsPods := replicasOf(c.New) > replicasOf(c.Old)
		if addsPods && storageOf([]manifest.Document{c.New}) != "" {
			docs = append(docs, c.New)
		}
	}
	return docs
}

// replicasOf returns 0 for a kind that has no replicas.
func replicasOf(d manifest.Document) int32 {
	switch obj := d.Object.(type) {
	case *appsv1.Deployment:
		return ptr.Deref(obj.Spec.Replicas, 1)
	case *appsv1.StatefulSet:
		return ptr.Deref(obj.Spec.Replicas, 1)
	default:
		return 0
	}
}

func changesTemplate(c manifest.Edit) bool {
	before, _ := c.Old.Pod()
	after, _ := c.New.Pod()
	togglesRestart := RestartsOnChange(c.Old) != RestartsOnChange(c.New)
	return togglesRestart || !equality.Semantic.DeepEqual(before, after)
}

// isServer reports whether a key is that of a Deployment, StatefulSet or DaemonSet. These kinds maintain
// running pods, and roll a new template out by themselves.
func isServer(key manifest.Key) bool {
	return key.Group == "apps" && slices.Contains([]string{kindDeployment, kindStatefulSet, kindDaemonSet}, key.Kind)
}

// isWorkload reports whether a key is that of a server, a Job or a CronJob. A [snapshot] can read these kinds.
func isWorkload(key manifest.Key) bool {
	isCronJob := key.Group == "batch" && key.Kind == kindCronJob
	return isServer(key) || IsJob(key) || isCronJob
}

// IsJob reports whether a key is that of a Job.
func IsJob(key manifest.Key) bool { return key.Group == "batch" && key.Kind == kindJob }

// IsStaticPod reports whether a key is that of a Pod. Every Pod in a manifest file is a static pod.
func IsStaticPod(key manifest.Key) bool { return key.Group == "" && key.Kind == "Pod" }

func isCustom(d manifest.Document) bool {
	_, custom := d.Object.(*unstructured.Unstructured)
	return custom
}

// ObjectOf returns how problems name the object with a key.
func ObjectOf(key manifest.Key) health.Object {
	return health.Object{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
}

// storageOf describes the first persistent volume that the pods of the documents can write to, or
// returns "".
func storageOf(docs []manifest.Document) string {
	for _, d := range docs {
		if set, ok := d.Object.(*appsv1.StatefulSet); ok && len(set.Spec.VolumeClaimTemplates) > 0 {
			return "the claims of " + d.Key.String()
		}
		pod, _ := d.Pod()
		if pod == nil {
			continue
		}
		for _, volume := range pod.Spec.Volumes {
			if name := persistentName(volume); name != "" && isWritable(pod, volume.Name) {
				return name
			}
		}
	}
	return ""
}

// persistentName describes a volume whose data outlives its pod. It returns "" for other volumes,
// and for those that are read-only.
func persistentName(v v1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly:
		return ""
	case v.PersistentVolumeClaim != nil:
		return "claim " + v.PersistentVolumeClaim.ClaimName
	case v.HostPath != nil:
		return "hostPath " + v.HostPath.Path
	case v.EmptyDir != nil, v.Ephemeral != nil, v.ConfigMap != nil, v.Secret != nil, v.Projected != nil, v.DownwardAPI != nil, v.Image != nil:
		return ""
	default: // NFS, CSI and the like
		return "volume " + v.Name
	}
}

func isWritable(pod *v1.Pod, volume string) bool {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		mounted := slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly })
		attached := slices.ContainsFunc(c.VolumeDevices, func(d v1.VolumeDevice) bool { return d.Name == volume })
		if mounted || attached {
			return true
		}
	}
	return false
}
