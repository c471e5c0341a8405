// Package ondemand is the dynamic provisioner of directory volumes. It makes one for each
// claim that the scheduler sends to this node, expands it, deletes it after its release,
// and tells the scheduler by CSIStorageCapacity what is left.
//
// It keeps no state of its own. Each pass reads the pools (package dirpool) and the
// informers, joins them by volume name, and takes one step for each volume: plan.go
// decides, apply.go acts. So it goes on wherever an earlier process died, and finds a
// directory without a PersistentVolume as well as the reverse.
//
// Passes are made by the goroutine of Run; the trash is emptied beside it.
package ondemand

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

const (
	// period is how soon a change on the disk alone is noticed: free space, or a
	// directory removed by hand. It is that of the CSI external-provisioner's capacity.
	period      = time.Minute
	firstRetry  = 250 * time.Millisecond
	apiTimeout  = 30 * time.Second // of one step
	diskTimeout = 10 * time.Second // of reading one pool
)

// Config says what a Provisioner works with. All is required unless it says otherwise.
type Config struct {
	Client   kubernetes.Interface
	NodeName string
	// Namespace is where CSIStorageCapacity objects are kept. Not needed with SingleNode.
	Namespace string
	// SingleNode says that the API has no other node. No capacity is published then, a
	// claim that does not fit waits here instead of going back to the scheduler, and
	// every access mode and binding mode can be served.
	SingleNode bool
	Events     record.EventRecorder
	Registerer prometheus.Registerer // nil: no metrics
	Log        *slog.Logger
}

// A Provisioner serves the directory classes of one node. Its methods may be called by
// any goroutine.
type Provisioner struct {
	cfg         Config
	pvs, claims cache.SharedIndexInformer
	changed     notify.Signal
	wipes       chan wipe
	purges      purger
	metrics     metrics

	// Only the goroutine of Run touches these.
	disk        reader
	told        map[string]string // by volume: the failure that was last reported
	published   map[string]int64  // bytes by class
	publishedAt time.Time

	mu      sync.Mutex // guards the fields below, whose values are never changed
	classes map[string]dirpool.Class
	entries []lifecycle.Status
	unready error
}

// A wipe is a request of Wipe to Run.
type wipe struct {
	path   string
	answer chan error // has room for the answer
}

// New returns a Provisioner without classes.
func New(cfg Config) (*Provisioner, error) {
	changed := notify.NewSignal()
	p := &Provisioner{
		cfg: cfg, changed: changed, wipes: make(chan wipe), metrics: newMetrics(cfg.Registerer),
		purges:  purger{tried: changed, slots: make(chan struct{}, parallelPurges), last: map[string]error{}},
		disk:    reader{timeout: diskTimeout, hung: map[dirpool.Pool]chan reading{}},
		unready: errors.New("directory volumes: not listed yet (they need the RBAC rules list and watch on persistentvolumeclaims and persistentvolumes)"),
	}
	if err := p.makeInformers(); err != nil {
		return nil, fmt.Errorf("watch claims and volumes: %w", err)
	}
	return p, nil
}

// SetClasses replaces the classes, by the name of their StorageClass. The volumes of a
// class that leaves stay as they are.
func (p *Provisioner) SetClasses(classes map[string]dirpool.Class) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.classes = maps.Clone(classes)
	p.changed.Notify()
}

func (p *Provisioner) currentClasses() map[string]dirpool.Class {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.classes
}

// Ready returns why claims cannot be served. Trouble with one class or volume is not
// among the reasons; Entries has that.
func (p *Provisioner) Ready() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.classes) == 0 {
		return nil
	}
	return p.unready
}

// Entries returns each pool and each volume as of the last pass.
func (p *Provisioner) Entries() []lifecycle.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.entries)
}

// Wipe deletes the volume at a path of Entries if it has neither PersistentVolume nor
// claim. It returns once that is irrevocable; the entry goes when the data is gone.
func (p *Provisioner) Wipe(ctx context.Context, path string) error {
	w := wipe{path, make(chan error, 1)}
	select {
	case p.wipes <- w:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-w.answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run works until ctx is done, and returns nil then. Until there is a class it asks
// nothing of the API, and so needs no permission.
func (p *Provisioner) Run(ctx context.Context) error {
	for len(p.currentClasses()) == 0 {
		select {
		case <-p.changed:
		case <-ctx.Done():
			return nil
		}
	}
	var informers sync.WaitGroup
	defer informers.Wait()
	defer p.purges.running.Wait()
	informers.Go(func() { p.pvs.RunWithContext(ctx) })
	informers.Go(func() { p.claims.RunWithContext(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), p.pvs.HasSynced, p.claims.HasSynced) {
		return nil
	}
	for failures := 0; ctx.Err() == nil; {
		pause := period
		if p.pass(ctx) {
			failures = 0
		} else {
			failures++
			pause = retry.Backoff(failures, firstRetry, period)
		}
		select {
		case <-p.changed:
			failures = 0 // what fails next may be new, and should not inherit a long pause
		case <-time.After(pause):
		case w := <-p.wipes:
			err := p.wipe(ctx, w.path)
			p.pass(ctx) // so that Entries tells of it when Wipe returns
			w.answer <- err
		case <-ctx.Done():
		}
	}
	return nil
}

// look reads the pools and the informers.
func (p *Provisioner) look(ctx context.Context) ([]*pool, []*volume) {
	classes := p.currentClasses()
	var pools []*pool
	for _, name := range slices.Sorted(maps.Keys(classes)) {
		contents, err := p.disk.read(ctx, classes[name].Pool())
		pools = append(pools, &pool{Class: classes[name], Contents: contents, class: name, err: err})
	}
	pvs, claims := p.objects()
	return pools, join(pools, pvs, claims)
}

// pass takes the next step for every volume, and reports whether all went well.
func (p *Provisioner) pass(ctx context.Context) (ok bool) {
	pools, volumes := p.look(ctx)
	ok = true
	told := map[string]string{}
	var entries []lifecycle.Status
	for _, v := range volumes {
		s := decide(v)
		err := p.apply(ctx, s, v, pools)
		ok = ok && err == nil
		switch {
		case ctx.Err() != nil:
			return false
		case errors.Is(err, errStale) || apierrors.IsConflict(err):
			err = nil // nothing is wrong: the next pass knows more
		case err != nil:
			if told[v.name] = err.Error(); told[v.name] != p.told[v.name] {
				p.tell(s, v, err)
			}
		}
		entries = append(entries, v.status(s, err))
	}
	p.told = told
	left := map[string]int64{}
	for _, pool := range pools {
		left[pool.class] = available(pool, pools)
		entries = append(entries, pool.status(left[pool.class]))
	}
	p.metrics.observe(pools, left)
	err := p.publish(ctx, left)
	if err != nil && ctx.Err() == nil {
		p.cfg.Log.Warn("the scheduler does not know the room for directory volumes", "err", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entries, p.unready = entries, err
	return ok && err == nil
}

func (p *Provisioner) wipe(ctx context.Context, path string) error {
	pools, volumes := p.look(ctx)
	for _, v := range volumes {
		switch {
		case v.dir == nil || v.pool.HostPath(v.name) != path:
		case v.pv != nil || v.claim != nil:
			return fmt.Errorf("%s belongs to PersistentVolume %s: delete that and its claim first", path, v.name)
		default:
			return p.apply(ctx, discard, v, pools)
		}
	}
	return fmt.Errorf("there is no directory volume at %s", path)
}
