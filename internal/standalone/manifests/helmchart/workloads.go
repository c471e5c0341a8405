package helmchart

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A workloadIndex holds the documents of the releases that have pods, so that an edit of a ConfigMap or
// Secret can be checked against them. It is safe for concurrent use.
type workloadIndex struct {
	mu       sync.Mutex // guards the fields below
	deployed map[types.NamespacedName][]manifest.Document
	planned  map[types.NamespacedName][]manifest.Document // by an upgrade that has not finished
}

// Workloads returns the documents of all releases that have pods. For a release that is about to be
// upgraded, they are those of the new version. It is safe for concurrent use.
func (c *Controller) Workloads() []manifest.Document {
	return c.workloads.except(types.NamespacedName{})
}

func (w *workloadIndex) except(release types.NamespacedName) []manifest.Document {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []manifest.Document
	for _, name := range slices.SortedFunc(maps.Keys(w.deployed), compareNames) {
		docs, isPlanned := w.planned[name]
		if !isPlanned {
			docs = w.deployed[name]
		}
		if name != release {
			all = append(all, docs...)
		}
	}
	return all
}

func (w *workloadIndex) setDeployed(release types.NamespacedName, docs []manifest.Document) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deployed == nil {
		w.deployed = map[types.NamespacedName][]manifest.Document{}
	}
	w.deployed[release] = docs
}

// setPlanned takes the workloads among the documents of an upgrade. docs is nil if no upgrade is due.
func (w *workloadIndex) setPlanned(release types.NamespacedName, docs []manifest.Document) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if docs == nil {
		delete(w.planned, release)
		return
	}
	if w.planned == nil {
		w.planned = map[types.NamespacedName][]manifest.Document{}
	}
	w.planned[release] = slices.DeleteFunc(slices.Clone(docs), func(d manifest.Document) bool { return !keepsPods(d.Key) })
}

func (w *workloadIndex) forget(release types.NamespacedName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.deployed, release)
	delete(w.planned, release)
}

// keepsPods reports whether the objects of a kind go on creating pods.
func keepsPods(key manifest.Key) bool {
	return key.Group == "apps" || (key.Group == "batch" && key.Kind == "CronJob")
}
