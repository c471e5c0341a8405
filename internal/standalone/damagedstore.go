package standalone

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// storeCheckInterval is the time between two checks of a damaged store under a service manager.
const storeCheckInterval = time.Minute

// A storeWatch lets the agent run without the API if the store is damaged. Static pods then
// start, and running pods are left alone. Only the operator replaces a store.
type storeWatch struct {
	env *environment
	// settled is closed once the API is ready or the store is found damaged.
	settled chan struct{}
	// damaged is closed if the store is damaged. At a start, it is closed before settled.
	damaged chan struct{}
}

func newStoreWatch(env *environment) *storeWatch {
	return &storeWatch{env: env, settled: make(chan struct{}), damaged: make(chan struct{})}
}

func (w *storeWatch) isDamaged() bool {
	select {
	case <-w.damaged:
		return true
	default:
		return false
	}
}

// run calls runAPI, which closes ready once the API serves. If that fails for a damaged store, run
// reports the damage and continues until ctx is done.
func (w *storeWatch) run(ctx context.Context, runAPI func(context.Context) error, ready <-chan struct{}) error {
	settle := sync.OnceFunc(func() { close(w.settled) })
	returned := make(chan error, 1)
	go func() { returned <- runAPI(ctx) }()
	var err error
	select {
	case <-ready:
		settle()
		err = <-returned
	case err = <-returned:
	}

	damage, ok := errors.AsType[*etcdstore.DamageError](err)
	if !ok {
		return err
	}
	problem := damageProblem(w.env.in, damage)
	problem.Object = health.Node(w.env.cfg.NodeName)
	w.env.log.Error("the store is damaged; running only static pods", "err", damage.Cause, "detail", problem.Hint)
	w.env.status.SetComponent(componentAPI, control.Failing, etcdstore.ErrDamaged.Error())
	w.env.status.SetProblems("store", []health.Problem{problem})
	close(w.damaged)
	settle()
	return w.awaitRepair(ctx, damage.Dir)
}

// awaitRepair blocks until ctx is done. Under a service manager, it returns an error as soon as
// unreadable files of the store become readable, so that the agent is restarted. The files may have
// been on a disk that was mounted late.
func (w *storeWatch) awaitRepair(ctx context.Context, dir string) error {
	// Without a systemd unit, nothing would restart the agent. If the check passes already, it cannot
	// detect this damage, and a restart would meet the damage again.
	if w.env.cfg.Invocation.Unit == "" || etcdstore.Check(dir) == nil {
		<-ctx.Done()
		return nil
	}
	for retry.Sleep(ctx, storeCheckInterval) {
		if etcdstore.Check(dir) == nil {
			return errors.New("the store can be read again; restarting to open it")
		}
	}
	return nil
}

// damageProblem names the damage and the command that replaces the store.
func damageProblem(in *instance.Instance, damage *etcdstore.DamageError) health.Problem {
	p := health.Problem{
		Code:     health.StoreDamaged,
		Severity: health.Error,
		Message:  fmt.Sprintf("the store is damaged, so there is no API and only static pods start: %v", damage.Cause),
		Hint: shellword.Remedyf("there is no snapshot; restore a backup with holdfast restore FILE, or run %q, which loses the objects that were created through the API",
			in.RestoreCommand().Flag("--empty")),
	}
	if snapshot, ok := nodesnapshot.Newest(in); ok {
		p.Hint = shellword.Remedyf("run %q to restore the newest snapshot; changes to objects and manifests since %s are lost",
			in.RestoreCommand().Arg(snapshot.Path), snapshot.Created.UTC().Format("2006-01-02 15:04 MST"))
	}
	return p
}
