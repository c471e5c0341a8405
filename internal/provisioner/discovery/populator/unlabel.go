package populator

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A pvQueue stores the last version of each PV that was added. It is safe for concurrent use.
type pvQueue struct {
	added notify.Signal

	mu  sync.Mutex // guards pvs
	pvs map[types.UID]*v1.PersistentVolume
}

func newPVQueue() *pvQueue {
	return &pvQueue{added: notify.NewSignal(), pvs: map[types.UID]*v1.PersistentVolume{}}
}

func (q *pvQueue) add(pv *v1.PersistentVolume) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pvs[pv.UID] = pv
	q.added.Notify()
}

func (q *pvQueue) drain() []*v1.PersistentVolume {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer clear(q.pvs)
	return slices.Collect(maps.Values(q.pvs))
}

// unlabelCopies removes this node's labels from the PVs of other nodes until ctx is done. The
// provisioners of those nodes then receive the PVs.
func (p *Populator) unlabelCopies(ctx context.Context) {
	// A PV is patched only once, so that a process that restores the labels causes no endless writes.
	handled := sets.New[types.UID]()
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.mislabelled.added:
		}
		for _, pv := range p.mislabelled.drain() {
			if handled.Has(pv.UID) {
				continue
			}
			p.retryUntilDone(ctx, func(ctx context.Context) error {
				err := p.unlabel(ctx, pv)
				switch {
				case err == nil:
					p.cfg.Log.Info("removed this node's holdfast.dev/node-hash labels from a PersistentVolume of another node", "volume", pv.Name)
				case apierrors.IsConflict(err), apierrors.IsNotFound(err):
					return nil // the watch delivers the newer version
				case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err):
					p.cfg.Log.Warn("a PersistentVolume of another node has this node's holdfast.dev/node-hash labels, which hide it from that node; remove them",
						"volume", pv.Name, "err", err)
				default:
					return err
				}
				handled.Insert(pv.UID)
				return nil
			})
		}
	}
}

// unlabel removes the node labels from pv, unless pv has changed.
func (p *Populator) unlabel(ctx context.Context, pv *v1.PersistentVolume) error {
	labels := map[string]any{}
	for key := range localpv.NodeLabels(p.cfg.NodeName) {
		labels[key] = nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": pv.ResourceVersion, "labels": labels}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := p.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("remove the node labels of PersistentVolume %s: %w", pv.Name, err)
	}
	return nil
}
