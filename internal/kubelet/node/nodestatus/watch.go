package nodestatus

import (
	"context"
	"sync"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// A watchedNode is the Node as its watch last delivered it. It is safe for concurrent use.
type watchedNode struct {
	mu      sync.Mutex // guards the fields below
	node    *v1.Node   // nil if the Node does not exist or was not listed yet
	trusted bool       // no request has failed since the watch last responded
}

func (w *watchedNode) set(node *v1.Node) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.node = node
}

// report records the outcome of a request of the watch.
func (w *watchedNode) report(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.trusted = err == nil
}

// distrust makes getNode read the Node from the API until the watch responds again, which it does at
// least once a minute. A watch on a dead connection is silent, and reports no failure for a long time.
func (w *watchedNode) distrust() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.trusted = false
}

// notOlderThan returns the watched Node if it is at least as new as known, and otherwise nil.
func (w *watchedNode) notOlderThan(known *v1.Node) *v1.Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.node == nil || !w.trusted || listwatch.Lags(w.node, known.ResourceVersion) {
		return nil
	}
	return w.node
}

// watch follows the Node until ctx is done. Its failures are not logged, because getNode then reads
// the Node from the API, and a failure of that request is logged.
func (r *Reporter) watch(ctx context.Context) {
	listwatch.New(listwatch.Config[*v1.Node]{
		Source:         listwatch.Typed[*v1.Node](r.cfg.Watch),
		FieldSelector:  fields.OneTermEqualSelector(metav1.ObjectNameField, r.cfg.Node).String(),
		Stream:         true,
		StaleFirstList: true,
		Backoff:        listwatch.ClusterBackoff,
		Report:         r.watched.report,
		Sink: &listwatch.Funcs[*v1.Node]{
			OnReplace: func(nodes []*v1.Node) {
				if len(nodes) == 0 {
					r.watched.set(nil)
					return
				}
				r.watched.set(nodes[0])
			},
			OnPut:    r.watched.set,
			OnDelete: func(*v1.Node) { r.watched.set(nil) },
		},
	}).Run(ctx)
}

// getNode returns the Node from the watch if possible, and otherwise from the API server's cache.
func (r *Reporter) getNode(ctx context.Context) (*v1.Node, error) {
	if node := r.watched.notOlderThan(r.Node()); node != nil {
		return node, nil
	}
	return r.cfg.Nodes.Get(ctx, r.cfg.Node, metav1.GetOptions{ResourceVersion: "0"})
}
