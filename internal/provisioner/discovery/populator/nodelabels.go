package populator

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Upstream's role permits no watch of the Node, so its labels are polled.
const (
	// nodePollPeriod is the longest time between two polls. The shortest is half of it.
	nodePollPeriod = 2 * time.Minute
	// A new PV causes an earlier poll. These limit the rate of polls, however many PVs are created.
	nodePollsPerSecond = 1.0 / 60
	nodePollBurst      = 5
)

// nodeLabels tracks whether the cached PVs were selected with the Node's present labels.
type nodeLabels struct {
	pollNow notify.Signal

	// reading is locked, by a send, while the Node is read. It guards readAt. Unlike with a mutex, the
	// wait for it can be cancelled.
	reading chan struct{}
	readAt  time.Time // when the last successful read began

	mu         sync.Mutex       // guards the fields below, and the replacement of the cache's Node
	keys       sets.Set[string] // the label keys by which the watch's local PVs have selected nodes
	changedAt  time.Time        // when any label last changed
	noHostname bool             // the Node has lost its hostname label
	endWatch   func()           // ends the current watch of PVs; the next watch lists them again
	outdated   bool             // one of keys has changed, and the PVs have not been listed since
	relistedAt time.Time        // when outdated was last cleared
}

func newNodeLabels() *nodeLabels {
	return &nodeLabels{
		pollNow:  notify.NewSignal(),
		reading:  make(chan struct{}, 1),
		keys:     sets.New[string](),
		endWatch: func() {},
	}
}

// observe records the label keys by which pv selects nodes. It must be called before the watch
// compares pv with the Node. If a label changes concurrently, then either that comparison sees the
// new value, or the change causes a new list.
func (l *nodeLabels) observe(pv *v1.PersistentVolume) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys.Insert(localpv.AffinityKeys(pv)...)
}

// beginWatch returns the context for a list and watch of PVs, which ends when their selection is
// outdated.
func (l *nodeLabels) beginWatch(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endWatch = cancel
	return ctx, cancel
}

// listed records that a watch has listed the PVs into the cache. watch is its context, from
// beginWatch. listed reports whether the new list has replaced an outdated list. The list of a watch
// that has ended does not count, because it may be outdated itself.
func (l *nodeLabels) listed(watch context.Context) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.outdated || watch.Err() != nil {
		return false
	}
	l.outdated = false
	l.relistedAt = time.Now()
	return true
}

// currentSince reports whether the cached PVs have matched the known labels ever since t.
func (l *nodeLabels) currentSince(t time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.outdated && !t.Before(l.relistedAt)
}

// unchangedSince returns the earliest time, at or after t, since which no label has changed.
func (l *nodeLabels) unchangedSince(t time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changedAt.After(t) {
		return l.changedAt
	}
	return t
}

func (l *nodeLabels) lacksHostname() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.noHostname
}

// pollNode updates the labels of the cache's Node until ctx is done.
func (p *Populator) pollNode(ctx context.Context) {
	limiter := flowcontrol.NewTokenBucketRateLimiter(nodePollsPerSecond, nodePollBurst)
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.labels.pollNow:
		case <-time.After(retry.Jitter(nodePollPeriod)):
		}
		if limiter.Wait(ctx) != nil {
			return
		}
		if err := p.refreshNode(ctx, time.Now()); err != nil && ctx.Err() == nil {
			p.cfg.Log.Warn("cannot read the Node's labels; keeping the previous ones", "err", err)
		}
	}
}

// refreshNode gives the cache's Node the labels from a read that began at or after since.
func (p *Populator) refreshNode(ctx context.Context, since time.Time) error {
	if p.cfg.SingleNode {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	select {
	case p.labels.reading <- struct{}{}:
		defer func() { <-p.labels.reading }()
	case <-ctx.Done():
		return fmt.Errorf("get the Node: %w", ctx.Err())
	}

	if !p.labels.readAt.Before(since) {
		return nil
	}

	began := time.Now()
	nodes := p.cfg.Client.CoreV1().Nodes()
	node, err := nodes.Get(ctx, p.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	if err == nil && !maps.Equal(p.withHostname(node.Labels), p.cfg.Cache.Node().Labels) {
		// The API server's cache may be older than the last read, so a consistent read confirms the change.
		node, err = nodes.Get(ctx, p.cfg.NodeName, metav1.GetOptions{})
	}

	switch {
	case apierrors.IsNotFound(err): // the last labels apply until the node registers again
	case err != nil:
		return fmt.Errorf("get the Node: %w", err)
	default:
		p.setLabels(node.Labels)
	}
	p.labels.readAt = began
	return nil
}

// withHostname adds the last known hostname to labels that have none, because every PV needs one.
func (p *Populator) withHostname(labels map[string]string) map[string]string {
	complete := map[string]string{}
	maps.Copy(complete, labels)
	if complete[v1.LabelHostname] == "" {
		complete[v1.LabelHostname] = p.cfg.Cache.Node().Labels[v1.LabelHostname]
	}
	return complete
}

// setLabels updates the cache's Node. The PVs are listed again only if one of them selects nodes by
// a label that has changed.
func (p *Populator) setLabels(labels map[string]string) {
	l := p.labels
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noHostname = labels[v1.LabelHostname] == ""
	node := p.cfg.Cache.Node().DeepCopy()
	before := node.Labels
	node.Labels = p.withHostname(labels)
	if maps.Equal(before, node.Labels) {
		return
	}

	p.cfg.Cache.SetNode(node)
	l.changedAt = time.Now()
	for key := range l.keys {
		oldValue, had := before[key]
		newValue, has := node.Labels[key]
		if had != has || oldValue != newValue {
			p.cfg.Log.Info("a label of the Node has changed; listing PersistentVolumes again", "key", key)
			l.outdated = true
			l.endWatch()
			return
		}
	}
}
