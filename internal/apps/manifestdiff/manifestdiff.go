// Package manifestdiff compares new documents with the active ones: which objects would be added,
// updated or removed, which fields change, and the effect on running pods. Secret values are
// masked.
//
// All functions are pure and safe for concurrent use.
package manifestdiff

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// An Action is what would happen to an object.
type Action string

// Actions.
const (
	Add       Action = "add"
	Update    Action = "update"
	Remove    Action = "remove"
	Keep      Action = "keep" // the new document is invalid, so the active one is retained
	Unchanged Action = "unchanged"
)

// A Change describes what would happen to one object.
type Change struct {
	Action Action `json:"action"`
	Object string `json:"object"` // "Pod default/web"
	// Application is empty for a static pod. Compare does not set it.
	Application string `json:"application,omitempty"`
	// Place is the document's position, such as web.yaml:3. For a removal it is the former
	// position.
	Place string `json:"place"`
	// Effect describes what happens to running pods and stored data.
	Effect string `json:"effect,omitempty"`
	// Fields are the fields that an update changes.
	Fields []Field `json:"fields,omitempty"`

	// StopsPods is set if running pods stop or are replaced.
	StopsPods bool `json:"stopsPods,omitempty"`
	// ErasesData is set if data is erased. Effect says which data.
	ErasesData bool `json:"erasesData,omitempty"`
}

// Compare returns the changes from before to after on one node, ordered by object. retained lists the
// documents that after has taken from before, because their new versions are invalid.
func Compare(before, after []manifest.Document, retained []manifest.Key, node string) []Change {
	changes := []Change{}
	old := map[manifest.Key]manifest.Document{}
	for _, d := range before {
		old[d.Key] = d
	}

	for _, d := range after {
		was, ok := old[d.Key]
		delete(old, d.Key)
		c := Change{Object: d.Key.String(), Place: place(d)}
		switch {
		case ok && slices.Contains(retained, d.Key):
			c.Action = Keep
			c.Effect = "its document is invalid; the active version is retained"
		case ok:
			c.update(was, d, node)
		default:
			c.Action = Add
			switch d.Object.(type) {
			case *v1.Pod:
				c.Effect = "the pod starts"
			case *unstructured.Unstructured:
				c.Effect = "it is applied if the API server has its CustomResourceDefinition"
				if helmchart.IsDocument(d) {
					c.Effect = helmEffect(Add, was, d)
				}
			}
		}
		changes = append(changes, c)
	}

	for _, d := range old {
		changes = append(changes, removal(d))
	}
	slices.SortFunc(changes, func(a, b Change) int { return cmp.Compare(a.Object, b.Object) })
	return changes
}

func removal(d manifest.Document) Change {
	c := Change{Action: Remove, Object: d.Key.String(), Place: place(d)}
	pod, _ := d.Pod()
	switch {
	case helmchart.IsDocument(d):
		c.Effect = helmEffect(Remove, d, manifest.Document{})
	case applier.Exempt(d.Meta()):
		c.Effect = "it is retained, because it has the annotation " + applier.PruneAnnotation
	case pod != nil && d.Key.Kind != "PodTemplate":
		c.Effect = "its pods stop"
		if d.Key.Kind == "Pod" {
			c.Effect = "the pod stops"
		}
		if d.Key.Kind == "StatefulSet" {
			c.Note("its claims are retained")
		}
		c.stopPods(d)
	case d.Key.Kind == "PersistentVolumeClaim":
		c.Effect = "it is retained with its data if it has a volume"
	case d.Key.Kind == "PersistentVolume":
		c.Effect = "it is retained while it has a claim"
	case d.Key.Kind == "Namespace" || d.Key.Kind == "CustomResourceDefinition":
		c.Effect = "it is retained while it has objects"
	}
	return c
}

// updateObject fills in what the change of an object other than a Pod does to pods.
func (c *Change) updateObject(before, after manifest.Document) {
	was, _ := before.Pod()
	now, _ := after.Pod()
	switch {
	case helmchart.IsDocument(after):
		c.Effect = helmEffect(Update, before, after)
	case equality.Semantic.DeepEqual(was, now):
		// The pod template is unchanged.
	case rollout.IsLongRunning(after.Key):
		c.Effect = "its pods are replaced according to its update strategy"
		c.stopPods(before)
	case after.Key.Kind == "Job":
		c.Effect = "the Job is replaced once it has finished"
	default:
		c.Effect = "only new pods use the new template"
	}
}

func place(d manifest.Document) string { return fmt.Sprintf("%s:%d", d.File, d.Line) }

// update fills in the change between two versions of a document.
func (c *Change) update(before, after manifest.Document, node string) {
	c.Action = Unchanged
	if bytes.Equal(before.Written, after.Written) {
		return
	}

	was, isPod := before.Object.(*v1.Pod)
	if isPod {
		now := after.Object.(*v1.Pod)
		switch {
		case uid(before, was, node) != uid(after, now, node):
			c.Effect = "the pod is recreated: the old one stops before the new one starts"
			c.stopPods(before)
		case now.UID == "":
			// The UID is computed from the pod and has not changed, so this is another spelling of the same pod.
			return
		default:
			c.Effect = restarts(was, now)
		}
	} else {
		c.updateObject(before, after)
	}

	c.noteData(before, after)
	c.Action = Update
	c.Fields = fields(before, after)
}

// uid returns the UID of a document's static pod. If none can be computed, the document's text
// stands in for it.
func uid(d manifest.Document, pod *v1.Pod, node string) string {
	if pod.UID != "" {
		return string(pod.UID)
	}
	id, err := staticpod.UID(d.Written, node, staticpod.SourceFile)
	if err != nil {
		return string(d.Written)
	}
	return string(id)
}

// restarts describes which containers restart when a pod with a fixed UID changes.
func restarts(before, after *v1.Pod) string {
	hashes := map[string]string{}
	for _, c := range before.Spec.Containers {
		hashes[c.Name] = criconfig.Hash(&c)
	}
	var names []string
	for _, c := range after.Spec.Containers {
		if hashes[c.Name] != criconfig.Hash(&c) {
			names = append(names, c.Name)
		}
	}
	if len(names) > 0 {
		return "the pod has a fixed UID and is updated in place; these containers restart: " + strings.Join(names, ", ")
	}
	return "the pod has a fixed UID and is updated in place; containers see the change at their next start"
}
