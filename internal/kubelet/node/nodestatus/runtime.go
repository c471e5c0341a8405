package nodestatus

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

// runtimeDownTimeout is how long the runtime may be unresponsive before the node becomes NotReady.
// As upstream, it is longer than a restart of containerd.
const runtimeDownTimeout = 30 * time.Second

// runtimeState is the result of the last runtime poll.
type runtimeState struct {
	respondedAt time.Time // zero if the runtime has never responded
	version     string    // such as containerd://2.2.1
	runtimeErr  error
	networkErr  error
	handlers    []v1.NodeRuntimeHandler
	features    *v1.NodeFeatures
}

// pollRuntime updates the runtime state and reports whether the readiness of the runtime or the
// network changed.
func (r *Reporter) pollRuntime(ctx context.Context) bool {
	r.mu.Lock()
	before := r.mu.runtimeState
	r.mu.Unlock()

	current, err := slowcall.Do(ctx, r.calls, "status", r.cfg.CallTimeout, r.queryRuntime)
	if ctx.Err() != nil {
		return false
	}
	if err != nil {
		current = before
		if before.respondedAt.IsZero() || time.Since(before.respondedAt) > runtimeDownTimeout {
			current.runtimeErr = fmt.Errorf("%w: %w", errRuntimeDown, err)
		}
	}
	r.mu.Lock()
	r.mu.runtimeState = current
	r.mu.Unlock()

	changed := textOf(before.runtimeErr) != textOf(current.runtimeErr) || textOf(before.networkErr) != textOf(current.networkErr)
	if changed {
		r.log.Info("runtime readiness changed", "runtime", current.version, "runtimeErr", textOf(current.runtimeErr), "networkErr", textOf(current.networkErr))
	}
	return changed
}

// followConnection forgets the runtime's version whenever the runtime may have been restarted, until ctx is done.
func (r *Reporter) followConnection(ctx context.Context) {
	for r.cfg.AwaitReconnect(ctx) {
		r.runtimeVersion.Store(nil)
	}
}

// queryRuntime reads the runtime's status, and its version unless that is known.
func (r *Reporter) queryRuntime(ctx context.Context) (runtimeState, error) {
	ctx, cancel := context.WithTimeout(ctx, runtimeDownTimeout)
	defer cancel()
	version := r.runtimeVersion.Load()
	if version == nil {
		got, err := r.cfg.Runtime.Version(ctx)
		if err != nil {
			return runtimeState{}, err
		}
		version = new(got.GetRuntimeName() + "://" + normalVersion(got.GetRuntimeVersion()))
		r.runtimeVersion.Store(version)
	}
	status, err := r.cfg.Runtime.Status(ctx)
	if err != nil {
		return runtimeState{}, err
	}
	current := runtimeState{version: *version, respondedAt: time.Now()}
	current.runtimeErr = conditionErr(status.GetStatus(), runtimeapi.RuntimeReady, "container runtime not ready")
	current.networkErr = conditionErr(status.GetStatus(), runtimeapi.NetworkReady, "container runtime network not ready")
	current.handlers = handlersOf(status)
	current.features = featuresOf(status)
	return current, nil
}

// normalVersion returns a runtime's version in upstream's form, which has no "v" before it. Text that is no
// version stays unchanged.
func normalVersion(text string) string {
	v, err := utilversion.Parse(text)
	if err != nil {
		return text
	}
	return v.String()
}

// conditionErr returns an error, with upstream's message, unless the runtime condition is true.
func conditionErr(status *runtimeapi.RuntimeStatus, kind, what string) error {
	for _, c := range status.GetConditions() {
		if c.GetType() != kind {
			continue
		}
		if c.GetStatus() {
			return nil
		}
		return fmt.Errorf("%s: %s=false reason:%s message:%s", what, kind, c.GetReason(), c.GetMessage())
	}
	return fmt.Errorf("%s: the runtime does not report %s", what, kind)
}

func handlersOf(status *runtimeapi.StatusResponse) []v1.NodeRuntimeHandler {
	var handlers []v1.NodeRuntimeHandler
	for _, h := range status.GetRuntimeHandlers() {
		handlers = append(handlers, v1.NodeRuntimeHandler{
			Name: h.GetName(),
			Features: &v1.NodeRuntimeHandlerFeatures{
				RecursiveReadOnlyMounts: new(h.GetFeatures().GetRecursiveReadOnlyMounts()),
				UserNamespaces:          new(h.GetFeatures().GetUserNamespaces()),
			},
		})
	}
	return handlers
}

func featuresOf(status *runtimeapi.StatusResponse) *v1.NodeFeatures {
	if status.GetFeatures() == nil {
		return nil
	}
	return &v1.NodeFeatures{SupplementalGroupsPolicy: new(status.GetFeatures().GetSupplementalGroupsPolicy())}
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
