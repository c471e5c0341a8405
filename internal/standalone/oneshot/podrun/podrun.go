// Package podrun runs one Pod or Job to completion through the API of a node on
// this host. It creates the workload and the objects that it needs, copies the
// containers' output, derives an exit code, and deletes everything that it
// created. It never modifies an object that existed before.
//
// Status and events come from the API. Output comes from the node's log
// directory, where each attempt of a container has its own file, so that no line
// is lost or repeated between two requests. Raw output comes from package
// rawstdio instead.
//
// Run's goroutine owns all state. Watches, log followers and streams run in
// goroutines of a session, which sends their results over channels and waits for
// them before Run returns.
package podrun

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Options describe a run independently of its node.
type Options struct {
	// Documents are exactly one Pod or Job, and the objects that it needs.
	Documents []manifest.Document
	// Detach creates the objects and returns without waiting for or deleting them.
	Detach bool
	// Raw copies the main container's standard output and error, unmodified, to
	// Stdout and Stderr. The logs of other containers then go to Stderr. The main
	// container is the pod's default container, as for kubectl.
	Raw bool

	// Stdin, if not nil, is streamed to the main container. A Read that blocks
	// may outlive Run.
	Stdin io.Reader
	// Stdout receives the containers' output and nothing else. Required.
	Stdout io.Writer
	// Stderr is required with Raw, and must be safe for concurrent use.
	Stderr io.Writer
	// Progress receives progress messages and warnings, one call at a time. Required.
	Progress func(message string)
	// OnCreated is called once the Pod or Job exists. It may be nil.
	OnCreated func(workload manifest.Key)
}

// Config configures a Runner.
type Config struct {
	Options

	Client  kubernetes.Interface
	Objects dynamic.Interface // a client of the same API
	// REST is the configuration of a client of the same API. It is required with Stdin.
	REST    *rest.Config
	LogDir  string  // the node's pod log directory
	RawHost RawHost // required with Raw

	// DeleteTimeout is how long deletion may take beyond the pods' grace period.
	// Default 1m.
	DeleteTimeout time.Duration
}

// A Runner performs one run.
type Runner struct {
	cfg  Config
	plan *plan
}

// New returns a Runner, or the error of [Options.Validate].
func New(cfg Config) (*Runner, error) {
	cfg.DeleteTimeout = cmp.Or(cfg.DeleteTimeout, time.Minute)
	if cfg.OnCreated == nil {
		cfg.OnCreated = func(manifest.Key) {}
	}
	var mu sync.Mutex
	progress := cfg.Progress
	cfg.Progress = func(message string) {
		mu.Lock()
		defer mu.Unlock()
		progress(message)
	}
	p, err := newPlan(cfg.Options)
	if err != nil {
		return nil, err
	}
	return &Runner{cfg, p}, nil
}

// A workload is a Pod or a Job that exists in the API.
type workload interface {
	// wait returns once the outcome is known or ctx is done. terminated is whether
	// no container is running any more.
	wait(ctx context.Context) (terminated bool, err error)
	// remove deletes the workload and waits until it is gone.
	remove(ctx context.Context) error
}

// Run creates the workload and returns when it has finished and everything is
// deleted. The error is nil on success, and otherwise wraps a *Failure with the
// exit code. Run must be called only once.
//
// When ctx is done, the workload is stopped with its grace period and deleted as
// usual; the error is then ctx's cause.
func (r *Runner) Run(ctx context.Context) (err error) {
	cleanupCtx := context.WithoutCancel(ctx)
	sessionCtx, cancel := context.WithCancel(cleanupCtx)
	s := newSession(r.cfg, r.plan)
	defer func() {
		cancel()
		err = errors.Join(err, s.close())
	}()
	if err := s.startRaw(sessionCtx); err != nil {
		return err
	}

	created, err := r.createObjects(ctx)
	if err != nil {
		return errors.Join(err, r.deleteObjects(cleanupCtx, created))
	}
	start, err := r.createWorkload(ctx)
	if err != nil {
		return errors.Join(err, r.deleteObjects(cleanupCtx, created))
	}
	r.cfg.OnCreated(r.plan.doc.Key)
	if r.cfg.Detach {
		return nil
	}

	w := start(sessionCtx, s)
	terminated, err := w.wait(ctx)
	var errOutput, errRemove error
	if terminated {
		// The output is drained first, because deleting a pod removes its logs.
		errOutput = s.drain(cleanupCtx)
		errRemove = w.remove(sessionCtx)
	} else {
		// The workload is removed first, because its containers may write while they stop.
		errRemove = w.remove(sessionCtx)
		if errRemove != nil {
			// The containers may still be running, so their output would never end.
			cancel()
		}
		errOutput = s.drain(cleanupCtx)
	}
	if r.cfg.Raw && errOutput != nil && ctx.Err() == nil {
		// The container has exited only because its output could not be copied, so errOutput is the cause.
		err = nil
	}
	errObjects := r.deleteObjects(cleanupCtx, created)
	return errors.Join(err, errOutput, errRemove, errObjects)
}
