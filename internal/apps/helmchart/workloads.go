package helmchart

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A workloadIndex stores the documents of the releases' workloads, so that an edit of a ConfigMap or
// Secret can be checked against them. It is safe for concurrent use.
type workloadIndex struct {
	mu       sync.Mutex // guards the fields below
	deployed map[types.NamespacedName][]manifest.Document
	// planned contains the workloads of the upgrades that have not finished. They take precedence over deployed.
	planned map[types.NamespacedName][]manifest.Document
}

// Workloads returns the documents of the workloads of all releases. For a release that is about to be
// upgraded, it returns the workloads of the new version. It is safe for concurrent use.
func (c *Controller) Workloads() []manifest.Document {
	return c.workloads.except(types.NamespacedName{})
}

// except returns the workloads of all releases other than the given release.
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

// setPlanned stores the workloads among the documents of an upgrade. docs is nil if no upgrade is due.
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
	w.planned[release] = slices.DeleteFunc(slices.Clone(docs), func(d manifest.Document) bool { return !maintainsPods(d.Key) })
}

func (w *workloadIndex) forget(release types.NamespacedName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.deployed, release)
	delete(w.planned, release)
}

// maintainsPods reports whether the objects of a kind continue to create pods.
func maintainsPods(key manifest.Key) bool {
	isCronJob := key.Group == "batch" && key.Kind == "CronJob"
	return key.Group == "apps" || isCronJob
}
