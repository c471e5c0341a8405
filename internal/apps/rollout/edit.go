package rollout

import (
	"bytes"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An Edit replaces the objects of an application.
type Edit struct {
	Before, After []manifest.Document
	// Others are the workloads of other applications, and static pods. They may use the application's
	// ConfigMaps and Secrets.
	Others []manifest.Document
	// Expected are documents of other applications that count as applied, in a preview.
	Expected []manifest.Document
	// Repinned are the workloads in which a tag is to resolve to another digest.
	Repinned []manifest.Key
	// RestartOnChange is the node's setting, which is the default of [RestartAnnotation].
	RestartOnChange bool
	// Restart is set if the edit changes nothing, and replaces the pods of all long-running workloads.
	Restart bool
	// Since is when a rollback restored Before, or zero. Containers that started earlier ran another version.
	Since time.Time
	// PausedAt is the start of a pause whose changes may still be in effect, or zero.
	PausedAt time.Time

	// Listening are the workloads that accepted connections at the last good revision; see [Trial.Listening].
	Listening []health.Object

	// Rendered are the objects that a chart has rendered, and Helm applies.
	Rendered sets.Set[manifest.Key]
	// Hook names a hook with containers that the edit runs.
	Hook string
	// HookTasks are the Jobs and Pods of the hooks that the edit runs.
	HookTasks []manifest.Document
	// Opaque is set if the edit may create or delete objects that it does not list, as a hook can.
	Opaque bool
	// Timeout, if it is set, replaces the progress deadlines of the workloads.
	Timeout time.Duration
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

// Written returns the added and the changed documents. The Old of an added document is zero.
func (e Edit) Written() []manifest.Edit {
	edits := e.Changed()
	for _, d := range e.Added() {
		edits = append(edits, manifest.Edit{New: d})
	}
	return edits
}

// An Effect is what an edit does to the pods of one document.
type Effect struct {
	Document manifest.Document
	// Foreign is set for a document of Others.
	Foreign bool
	// Replaces is set if the edit adds the workload or replaces its pods, and scalesUp if it adds replicas.
	Replaces, scalesUp bool
	// ChangesConfig is set if the edit changes or removes a ConfigMap or Secret that the pods use.
	ChangesConfig bool
	// keepsImages is set if the pods are replaced only for their configuration, so that no tag is resolved again.
	keepsImages bool
}

// StartsPods reports whether the workload gets a new pod as soon as the edit is applied.
func (e Effect) StartsPods() bool {
	return e.scalesUp || (e.Replaces && e.Document.Key.Kind != kindCronJob && !HasManualUpdates(e.Document.Object))
}

// Effects returns the documents whose pods the edit concerns, in any application.
func (e Edit) Effects() []Effect {
	edited := sets.New[manifest.Key]()
	for _, d := range e.Removed() {
		edited.Insert(d.Key)
	}
	for _, c := range e.Changed() {
		if !maps.EqualFunc(DataOf(c.Old.Object), DataOf(c.New.Object), bytes.Equal) {
			edited.Insert(c.New.Key)
		}
	}

	// A Job has read its configuration by the time of a later edit.
	usesEdited := func(d manifest.Document) bool {
		return !IsJob(d.Key) && (edited.HasAny(ConfigOf(d)...) || len(e.changedUses(d)) > 0)
	}

	var effects []Effect
	for _, d := range e.After {
		if !IsWorkload(d.Key) {
			continue
		}
		found := Effect{Document: d, Replaces: true, ChangesConfig: usesEdited(d)}
		if old, existed := Find(e.Before, d.Key); existed {
			restarts := (found.ChangesConfig && RestartsOnChange(d)) || len(e.RestartCauses(d)) > 0
			isNewVersion := changesTemplate(manifest.Edit{Old: old, New: d}) || slices.Contains(e.Repinned, d.Key)
			found.Replaces = restarts || isNewVersion
			found.keepsImages = restarts && !isNewVersion
			found.scalesUp = ReplicasOf(d) > ReplicasOf(old)
		}
		if e.Restart && IsLongRunning(d.Key) {
			found.Replaces = true
		}
		if found.Replaces || found.scalesUp || found.ChangesConfig {
			effects = append(effects, found)
		}
	}
	if len(edited) == 0 && len(e.Added()) == 0 {
		return effects // Most edits change no object that another application could use.
	}
	for _, d := range e.Others {
		if usesEdited(d) {
			effects = append(effects, Effect{Document: d, Foreign: true, ChangesConfig: true})
		}
	}
	return effects
}

// Affected returns the Deployments, StatefulSets and DaemonSets whose pods the edit concerns.
func (e Edit) Affected() []manifest.Document {
	var docs []manifest.Document
	for _, effect := range e.Effects() {
		if IsLongRunning(effect.Document.Key) {
			docs = append(docs, effect.Document)
		}
	}
	return docs
}

// ReplicasOf returns 1 for a kind that has no replicas.
func ReplicasOf(d manifest.Document) int32 {
	switch obj := d.Object.(type) {
	case *appsv1.Deployment:
		return ptr.Deref(obj.Spec.Replicas, 1)
	case *appsv1.StatefulSet:
		return ptr.Deref(obj.Spec.Replicas, 1)
	default:
		return 1
	}
}

func changesTemplate(c manifest.Edit) bool {
	before, _ := c.Old.Pod()
	after, _ := c.New.Pod()
	togglesRestart := RestartsOnChange(c.Old) != RestartsOnChange(c.New)
	return togglesRestart || !equality.Semantic.DeepEqual(before, after)
}

// IsLongRunning reports whether a key is that of a Deployment, StatefulSet or DaemonSet. These kinds maintain
// running pods, and roll a new template out by themselves.
func IsLongRunning(key manifest.Key) bool {
	return key.Group == "apps" && slices.Contains([]string{kindDeployment, kindStatefulSet, kindDaemonSet}, key.Kind)
}

// IsWorkload reports whether a key is that of a long-running workload, a Job or a CronJob. A [Snapshot] can read these kinds.
func IsWorkload(key manifest.Key) bool {
	isCronJob := key.Group == "batch" && key.Kind == kindCronJob
	return IsLongRunning(key) || IsJob(key) || isCronJob
}

// IsJob reports whether a key is that of a Job.
func IsJob(key manifest.Key) bool { return key.Group == "batch" && key.Kind == kindJob }

// IsStaticPod reports whether a key is that of a Pod. Every Pod in a manifest file is a static pod.
func IsStaticPod(key manifest.Key) bool { return key.Group == "" && key.Kind == "Pod" }

// IsCustom reports whether a document is a custom resource.
func IsCustom(d manifest.Document) bool {
	_, custom := d.Object.(*unstructured.Unstructured)
	return custom
}

// ObjectOf returns how problems name the object with a key.
func ObjectOf(key manifest.Key) health.Object {
	return health.Object{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
}

// IsAdmissionRule reports whether a document decides which other objects the API accepts.
func IsAdmissionRule(d manifest.Document) bool {
	return d.Key.Group == "admissionregistration.k8s.io" || d.Key.Kind == "ResourceQuota" || d.Key.Kind == "LimitRange"
}

// WorkloadKey returns how the pods of a workload name it.
func WorkloadKey(key manifest.Key) kubeworkload.Key {
	return kubeworkload.Key{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
}
