// Package checkpoint persists what the node needs to start its pods while the API server is
// unreachable, and restores it in that case.
//
// It stores the admitted API pods, the objects, tokens and services that they use, the Node, and
// the time of the last contact with the API server, one file per object. Each sync compares the
// complete state, so no change can be missed. An object is removed once no pod uses it, and only
// after the API server has delivered the node's pods.
//
//	API unreachable at startup ─► Restore ─► pods run as admitted ─► API responds ─► differences are applied
//	                                 │
//	                                 └ older than MaxAge: only pods that are still running
//
// The checkpoint's age is the longer of the wall clock time since the last contact and the time
// that the node has run without contact. The second makes the checkpoint age even when the clock is
// set back, as on a host without a battery-backed clock.
//
// Run's goroutine is the only writer, so callers never wait for a write. It syncs on Trigger,
// periodically, and once more when the context is done. All methods are safe for concurrent use.
package checkpoint

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// storage persists objects; see Store.
type storage interface {
	// Check returns an error if nothing can currently be read or written.
	Check() error
	Files() ([]checkpointfile.File, error)
	// Read returns fs.ErrNotExist for an object that is not stored.
	Read(key checkpointfile.Key) ([]byte, error)
	storageWriter
}

type storageWriter interface {
	Write(key checkpointfile.Key, object []byte) error
	Remove(file string) error
}

// objects provides the last seen version of the objects that pods use. No method blocks, and
// results are never modified.
type objects interface {
	// Seen returns the objects that pods use. A nil value is an object known not to exist; an
	// object that has not been read yet is omitted.
	Seen() map[podvolumes.Ref]runtime.Object
	Tokens() map[checkpointfile.Key]*authenticationv1.TokenRequest
	// SeenServices returns the services visible to pods in a namespace. ok is false before the
	// first response. version changes whenever any service does.
	SeenServices(namespace string) (list []*v1.Service, version int64, ok bool)
}

// Config configures a Checkpointer. Fields without a default are required.
type Config struct {
	Store   storage
	Objects objects
	// Pods returns the admitted API pods with their latest status, and whether the API server has
	// delivered the node's pods since startup.
	Pods func() (pods []*v1.Pod, podsDelivered bool)
	// IsRunning reports whether a pod is running in the runtime. Its result is valid once
	// RuntimeListed returns true.
	IsRunning     func(uid types.UID) bool
	RuntimeListed func() bool
	// Node returns the API's Node object, or nil before the first response.
	Node func() *v1.Node
	// LastContact returns when the API server last responded, or zero if it has not since startup.
	LastContact func() time.Time
	Log         *slog.Logger

	// MaxAge is how long after the last contact pods may be started from the checkpoint. The
	// default is 7 days; negative means no limit.
	MaxAge time.Duration
	// Period is the interval between syncs without a Trigger. The default is 10 s.
	Period time.Duration
	// MinInterval is the minimum time between syncs. The default is 1 s.
	MinInterval time.Duration
	// ContactPeriod is the interval at which the time of the last contact is written, and thus how
	// much the checkpoint's age may be overestimated. The default is 10 min.
	ContactPeriod time.Duration
}

func (c Config) withDefaults() Config {
	c.MaxAge = cmp.Or(c.MaxAge, 7*24*time.Hour)
	c.Period = cmp.Or(c.Period, 10*time.Second)
	c.MinInterval = cmp.Or(c.MinInterval, time.Second)
	c.ContactPeriod = cmp.Or(c.ContactPeriod, 10*time.Minute)
	return c
}

// A Checkpointer maintains a node's checkpoint. Trigger, Since and Problems may be called on a nil
// Checkpointer.
type Checkpointer struct {
	cfg  Config
	wake notify.Signal

	// Accessed only by Run's goroutine.
	stored         map[checkpointfile.Key]storedFile
	unreadable     map[string]bool // by file name
	scanned        bool            // the directory has been read
	contact        contact         // the content of the contact file
	recoveryLogged bool            // the API server's return has been logged
	// countingSince is the time from which saveContact counts the node's run time without contact. The
	// scan, each contact and each write of the contact file reset it.
	countingSince time.Time

	mu struct {
		sync.Mutex
		restored restored
		node     *v1.Node            // cached by the first call to Node
		unusable map[string]unusable // by file name
		failure  failure             // the last sync's failure; zero if it succeeded
	}
}

// A failure is the latest error of a series, and the time at which the series began.
type failure struct {
	err   error
	since time.Time
}

// New returns a Checkpointer. It does not access the disk.
func New(cfg Config) *Checkpointer {
	c := &Checkpointer{
		cfg: cfg.withDefaults(), wake: notify.NewSignal(),
		stored: map[checkpointfile.Key]storedFile{}, unreadable: map[string]bool{},
	}
	c.mu.unusable = map[string]unusable{}
	return c
}

// Trigger requests a sync after a change. It never blocks.
func (c *Checkpointer) Trigger() {
	if c != nil {
		c.wake.Notify()
	}
}

// Run updates the checkpoint until ctx is done, then syncs one last time.
func (c *Checkpointer) Run(ctx context.Context) error {
	timer := notify.NewTicker(c.cfg.Period)
	defer timer.Stop()
	for {
		c.sync()
		if !retry.Sleep(ctx, c.cfg.MinInterval) {
			break
		}
		select {
		case <-ctx.Done():
		case <-c.wake:
		case <-timer.C:
		}
		if ctx.Err() != nil {
			break
		}
	}
	c.sync()
	return nil
}

// sync updates the checkpoint and records the outcome.
func (c *Checkpointer) sync() {
	err := c.save()
	_, podsDelivered := c.cfg.Pods()
	c.mu.Lock()
	defer c.mu.Unlock()
	if podsDelivered && !c.recoveryLogged {
		c.recoveryLogged = true
		if n := len(c.mu.restored.pods); n > 0 {
			c.cfg.Log.Info("API server is reachable; pods no longer run from the checkpoint", "pods", n)
		}
	}
	switch was := c.mu.failure.err; {
	case err == nil && was != nil:
		c.cfg.Log.Info("checkpoint writes recovered")
		c.mu.failure = failure{}
	case err != nil && was == nil:
		c.cfg.Log.Warn("cannot write checkpoint; retrying", "err", err)
		c.mu.failure = failure{err, time.Now()}
	case err != nil:
		c.mu.failure.err = err
	}
}
