package podsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A run is the state of one SyncPod call.
type run struct {
	s         *Syncer
	pod       *v1.Pod
	status    *observed.Status // replaced after a new sandbox is created
	node      *criconfig.Node
	cgroup    string                       // the name of the pod's cgroup, for the runtime
	sandbox   *runtimeapi.PodSandboxConfig // built on first use
	users     *criconfig.UserIDs           // the pod's user namespace; nil if it uses the host's, or not looked up yet
	sandboxID string

	reported   *v1.PodStatus // the API status at the beginning of the sync
	newSandbox bool          // Restart was called

	imageVolumes map[string]imageVolume // pulled so far, by volume name

	// oldWaits says, by container name, why a container was not running after the previous sync.
	oldWaits map[string]reason.Wait
	// waits says the same for this sync. It equals oldWaits until containers are started.
	waits map[string]reason.Wait
	// retryAt is when the pod must be synced again even without an event. It is zero for never.
	retryAt time.Time

	// shrinkCgroup is set if the pod's cgroup must shrink after its containers have been resized.
	shrinkCgroup bool
}

// do prepares the pod, computes a plan and carries it out.
func (r *run) do(ctx context.Context) error {
	// The wait precedes the mounts, which may change the group of the predecessor's files.
	if r.s.gate != nil {
		why, mayStart, err := r.s.gate.Wait(ctx, r.pod, r.status)
		if err != nil {
			return err
		}
		if !mayStart {
			r.postpone(why)
			return nil
		}
	}
	if err := r.prepare(ctx); err != nil {
		return err
	}
	// checkMounts emits events, so it is skipped if the sandbox is replaced anyway.
	newSandbox := r.newSandbox || r.checkMounts()
	acts := plan(planInput{
		pod:        r.pod,
		status:     r.status,
		probes:     r.s.cfg.Probes,
		backoffs:   podBackoffs{r.s.crashBackoff, r.pod},
		sizes:      r.sizes,
		now:        time.Now(),
		restartAll: restartsAll(r.reported),
		newSandbox: newSandbox,
		finished:   finished(r.pod, r.reported),
		notResized: r.notResized(),
	})
	if len(acts.resets) > 0 {
		return r.reset(ctx, acts.resets) // the resulting runtime events trigger the next sync
	}

	if err := r.stop(ctx, acts); err != nil {
		return err
	}
	r.recordKills(ctx, acts)
	r.remove(ctx, acts.removals)
	if acts.killPod && !acts.createSandbox {
		return nil // the pod has completed or failed, so nothing is started
	}
	if err := r.resize(ctx, acts); err != nil {
		return err
	}

	r.sandboxID = acts.sandboxID
	if acts.createSandbox {
		err := r.createSandbox(ctx, acts)
		if ctx.Err() == nil {
			r.s.starts.pod(r.pod, err)
		}
		if err != nil {
			return err
		}
	}
	return r.start(ctx, acts)
}

// postpone ends a sync, so that the status of all containers shows why they wait, and schedules the next.
func (r *run) postpone(why reason.Wait) {
	r.retryAt = time.Now()
	r.waits = map[string]reason.Wait{}
	if why.Reason == "" {
		return
	}
	for _, c := range slices.Concat(r.pod.Spec.InitContainers, r.pod.Spec.Containers) {
		r.waits[c.Name] = why
	}
}

// podBackoffs are the crash backoffs of one pod.
type podBackoffs struct {
	backoff *backoff
	pod     *v1.Pod
}

func (p podBackoffs) until(key string, failed time.Time) (time.Time, time.Duration) {
	return p.backoff.until(p.pod.UID, key, failed)
}

// stop performs the plan's kills, concurrently.
func (r *run) stop(ctx context.Context, acts actions) error {
	if acts.killPod {
		if acts.createSandbox {
			r.s.events.normal(r.pod, reason.SandboxChanged, sandboxChangedText)
		}
		if acts.createSandbox && r.pod.Spec.RestartPolicy != v1.RestartPolicyAlways { // an exit with 0 could end the pod
			r.s.markInterrupted(r.status)
		}
		if err := r.s.killPod(ctx, r.pod, r.status, gracePeriod(r.pod, nil)); err != nil {
			if ctx.Err() == nil {
				r.s.events.warn(r.pod, reason.FailedKillPod, "error killing pod: %v", err)
			}
			return fmt.Errorf("stop pod: %w", err)
		}
		return nil
	}

	errs := make([]error, len(acts.kills))
	var wg sync.WaitGroup
	for i, k := range acts.kills {
		wg.Go(func() {
			errs[i] = r.s.killContainer(ctx, r.pod, stop{
				id: k.id, name: k.name, message: k.message, grace: gracePeriod(r.pod, k.probe), ips: r.ips(),
			})
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// recordKills journals the exits that the plan's kills have caused. Only this process knows their causes, and
// a pull may delay the next sync for long. That sync records them if the inspection fails.
func (r *run) recordKills(ctx context.Context, acts actions) {
	if r.s.cfg.Journal == nil || len(acts.kills) == 0 {
		return
	}
	if status, err := r.s.cfg.Runtime.Inspect(ctx, r.pod.UID); err == nil {
		r.s.observeExits(r.pod, status)
	}
}

// remove removes dead containers and sandboxes. It is best effort: a failure blocks nothing and is
// retried in the next sync.
func (r *run) remove(ctx context.Context, dead removals) {
	for i := range dead.containers {
		c := &dead.containers[i]
		err := r.s.cfg.Runtime.RemoveContainer(ctx, c.ID)
		if err == nil && c.LogPath != "" {
			err = errors.Join(r.s.cfg.Dirs.RemoveLog(c.LogPath), r.s.removePreviousLog(c))
		}
		if err != nil && ctx.Err() == nil {
			r.s.log.Warn("cannot remove dead container", "pod", r.name(), "container", c.Name, "err", err)
		}
	}
	for _, id := range dead.sandboxes {
		if err := r.s.cfg.Runtime.RemoveSandbox(ctx, id); err != nil && ctx.Err() == nil {
			r.s.log.Warn("cannot remove dead sandbox", "pod", r.name(), "object", id, "err", err)
		}
	}
}

func (r *run) name() string { return r.pod.Namespace + "/" + r.pod.Name }

// createSandbox prepares the pod's ResourceClaims, creates the sandbox and reads the pod's IPs.
func (r *run) createSandbox(ctx context.Context, acts actions) error {
	if err := r.s.cfg.PrepareClaims(ctx, r.pod); err != nil {
		if ctx.Err() == nil {
			r.s.events.warn(r.pod, reason.FailedPrepareDynamicResources, "Failed to prepare dynamic resources: %v", err)
		}
		return fmt.Errorf("prepare dynamic resources: %w", err)
	}

	warnings, err := r.configure(ctx, acts.attempt)
	if err != nil {
		r.s.events.warn(r.pod, reason.FailedCreatePodSandBox, failedSandboxText, err)
		return fmt.Errorf("configure sandbox: %w", err)
	}

	r.s.events.warnings(r.pod, warnings)
	if err := r.s.cfg.Dirs.CreateLogDir(r.pod.Namespace, r.pod.Name, r.pod.UID, ""); err != nil {
		return fmt.Errorf("create log directory: %w", err)
	}
	r.sandboxID, err = r.runSandbox(ctx)
	if err != nil {
		if ctx.Err() == nil {
			r.s.events.warn(r.pod, reason.FailedCreatePodSandBox, failedSandboxText, err)
		}
		return fmt.Errorf("create sandbox: %w", err)
	}

	status, err := r.s.cfg.Runtime.Inspect(ctx, r.pod.UID)
	if err != nil {
		if ctx.Err() == nil {
			r.s.events.warn(r.pod, reason.FailedPodSandBoxStatus, failedInspectionText, err)
		}
		return fmt.Errorf("inspect new sandbox: %w", err)
	}
	r.status = status
	r.awaitAddresses(ctx)
	// Report the pod's IPs before the image pulls, which may take long.
	r.s.cfg.Statuses.ReportInterim(r.pod, status, r.oldWaits)
	return nil
}

// awaitAddresses waits while a Service still sends traffic to the new sandbox's address. After a reboot a pod
// may get the former address of another pod, and would then receive requests that are meant for that
// application.
func (r *run) awaitAddresses(ctx context.Context) {
	if r.s.cfg.WaitDrained == nil || r.pod.Spec.HostNetwork {
		return
	}
	for _, ip := range r.status.IPs {
		if addr, err := netip.ParseAddr(ip); err == nil {
			r.s.cfg.WaitDrained(ctx, addr)
		}
	}
}

// runSandbox runs the sandbox and ensures that its host ports are not in use by another node on
// this host.
func (r *run) runSandbox(ctx context.Context) (id string, err error) {
	handler, err := r.handler(ctx)
	if err != nil {
		return "", err
	}
	ports := r.sandbox.GetPortMappings()
	if r.pod.Spec.HostNetwork {
		ports = nil // the pod binds its ports directly
	}

	listeners, err := r.s.cfg.HostPorts.Check(ctx, ports)
	if err != nil {
		return "", err
	}
	for _, l := range listeners {
		r.s.events.warn(r.pod, reason.HostPortConflict, "%s: traffic to that port now goes to the pod instead", l)
	}

	id, err = r.s.cfg.Runtime.RunSandbox(ctx, r.sandbox, handler)
	if err != nil {
		return "", err
	}
	if err := r.s.cfg.HostPorts.Confirm(ctx, id, ports); err != nil {
		// Stop the new sandbox, because its port rules would divert the other node's traffic.
		return "", errors.Join(err, r.s.cfg.Runtime.StopSandbox(ctx, id))
	}
	return id, nil
}

// resolveUsers looks up the pod's ID mapping if it has its own user namespace.
func (r *run) resolveUsers(ctx context.Context) error {
	if !criconfig.UsesUserNamespace(r.pod) || r.users != nil {
		return nil
	}
	handler, err := r.handler(ctx)
	if err != nil {
		return err
	}
	if err := r.node.CheckUserNamespace(handler); err != nil {
		return err
	}
	ids, err := r.s.cfg.Users.Allocate(ctx, r.pod.UID)
	if err != nil {
		return fmt.Errorf("create user namespace: %w", err)
	}
	r.users = &ids
	return nil
}

// configure builds the sandbox's CRI configuration and stores it in r.sandbox.
func (r *run) configure(ctx context.Context, attempt uint32) ([]criconfig.Warning, error) {
	if err := r.resolveUsers(ctx); err != nil {
		return nil, err
	}
	config, warnings, err := r.node.Sandbox(r.pod, attempt, r.cgroup, r.users)
	if err == nil && r.s.gate != nil {
		config.Annotations = succession.Annotate(config.Annotations, r.pod)
	}
	r.sandbox = config
	return warnings, err
}

// start starts the planned containers. A failure does not block the remaining containers, unless an
// init container failed.
func (r *run) start(ctx context.Context, acts actions) error {
	r.waits = map[string]reason.Wait{}
	var errs []error
	for _, st := range acts.starts {
		if r.sandbox == nil {
			if _, err := r.configure(ctx, acts.attempt); err != nil {
				return fmt.Errorf("configure sandbox: %w", err)
			}
		}
		err := r.startOne(ctx, st)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.s.starts.container(r.pod, st, err)
		if err == nil {
			continue
		}
		errs = append(errs, r.recordStartFailure(st, err))
		if st.init && !criconfig.IsSidecar(st.container) {
			break
		}
	}
	return errors.Join(errs...)
}

// A startError is why a container did not start, as shown in the API.
type startError struct {
	wait    reason.Wait
	retryAt time.Time // when to retry; zero leaves it to the worker's backoff
	event   string    // text of the warning event after "Error: "; empty for no event
	err     error     // nil if the container only has to wait
}

func (e *startError) Error() string {
	if e.err == nil {
		return e.wait.Reason + ": " + e.wait.Message
	}
	return e.wait.Reason + ": " + e.err.Error()
}

func (e *startError) Unwrap() error { return e.err }

// failedStart returns a startError that shows err in the container's state and in an event.
func failedStart(waitReason string, err error) *startError {
	return &startError{
		wait:  reason.Wait{Reason: waitReason, Message: err.Error()},
		event: err.Error(),
		err:   err,
	}
}

// configError returns the startError of a container whose configuration cannot be built yet. The retries
// back off, because each may pull the image again. A missing object that appears triggers a sync by itself.
func (r *run) configError(c *v1.Container, err error) *startError {
	now := time.Now()
	r.s.configBackoff.lengthen(r.pod.UID, c.Name, now, now)
	failed := failedStart(reason.CreateContainerConfigError, err)
	failed.retryAt, _ = r.s.configBackoff.until(r.pod.UID, c.Name, now)
	return failed
}

// recordStartFailure records why a container did not start. It returns the error for the worker, or nil if the
// container only has to wait.
func (r *run) recordStartFailure(st start, err error) error {
	why, ok := errors.AsType[*startError](err)
	if !ok {
		why = failedStart(reason.CreateContainerError, err)
	}
	name := st.container.Name
	changed := r.oldWaits[name] != why.wait
	r.waits[name] = why.wait
	hasRetryTime := !why.retryAt.IsZero()
	if hasRetryTime && (r.retryAt.IsZero() || why.retryAt.Before(r.retryAt)) {
		r.retryAt = why.retryAt
	}
	if why.event != "" {
		r.s.events.container(r.pod, name, v1.EventTypeWarning, reason.Failed, "Error: "+why.event)
	}
	if hasRetryTime {
		if why.err != nil && changed { // without an API server, the log is the only trace
			r.s.log.Warn("cannot start container; retrying", "pod", r.name(), "container", name, "err", why)
		}
		return nil
	}
	return fmt.Errorf("start container %s: %w", name, why)
}

// startOne pulls the image, creates the container and starts it.
func (r *run) startOne(ctx context.Context, st start) error {
	if !st.until.IsZero() {
		if r.oldWaits[st.container.Name] != st.wait {
			r.s.events.container(r.pod, st.container.Name, v1.EventTypeWarning, reason.BackOff,
				fmt.Sprintf("Back-off restarting failed container %s in pod %s", st.container.Name, describe(r.pod)))
		}
		return &startError{wait: st.wait, retryAt: st.until}
	}

	past := r.history(st)
	if err := r.pullVolumes(ctx, st.container, past.ran); err != nil {
		return err
	}
	image, err := r.s.puller.ensureForStart(ctx, r.pod, st.container, r.sandbox, past)
	if err != nil {
		return err
	}

	covering, err := r.coveringMounts(ctx, st.container, image)
	if err != nil {
		return r.configError(st.container, err)
	}
	config, err := r.containerConfig(ctx, st, image, covering)
	if err != nil {
		return r.configError(st.container, err)
	}
	id, err := r.s.cfg.Runtime.CreateContainer(ctx, r.sandboxID, config, r.sandbox)
	if err != nil {
		return failedStart(reason.CreateContainerError, err)
	}
	r.grantMounts(ctx, id, config, covering)

	r.s.rememberSize(r.pod.UID, id, config.GetLinux().GetResources())
	if !st.failed.IsZero() {
		// The backoff grows only once the container exists, because an attempt that fails earlier is not a
		// crash.
		r.s.crashBackoff.lengthen(r.pod.UID, backoffKey(st.container), st.failed, time.Now())
	}

	r.s.events.container(r.pod, st.container.Name, v1.EventTypeNormal, reason.Created, "Container created")
	// Link before starting, so that a running container has its link even if the kubelet crashes.
	logPath := filepath.Join(r.sandbox.GetLogDirectory(), config.GetLogPath())
	if err := r.s.cfg.Dirs.LinkLog(r.pod, st.container.Name, id, logPath); err != nil {
		r.s.log.Warn("cannot create container log symlink", "pod", r.name(), "container", st.container.Name, "err", err)
	}
	if err := r.s.cfg.Runtime.StartContainer(ctx, id); err != nil {
		return failedStart(reason.RunContainerError, err)
	}
	r.s.events.container(r.pod, st.container.Name, v1.EventTypeNormal, reason.Started, "Container started")
	return r.postStart(ctx, st.container, id)
}

// postStart runs the postStart hook and kills the container if it fails.
func (r *run) postStart(ctx context.Context, c *v1.Container, id string) error {
	if c.Lifecycle == nil || c.Lifecycle.PostStart == nil {
		return nil
	}
	err := r.s.runHook(ctx, r.pod, c, c.Lifecycle.PostStart, hookTarget{containerID: id, ips: r.ips()})
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	// Keep the hook's output out of the event, which has a wider audience.
	r.s.events.container(r.pod, c.Name, v1.EventTypeWarning, reason.FailedPostStartHook, "PostStartHook failed")
	r.s.cfg.Journal.Stopping(r.pod.UID, id, journal.PostStartHook)
	stopErr := r.s.killContainer(ctx, r.pod, stop{id: id, name: c.Name, message: "FailedPostStartHook", grace: gracePeriod(r.pod, nil), ips: r.ips()})
	return &startError{wait: reason.Wait{Reason: reason.PostStartHookError, Message: err.Error()}, err: errors.Join(err, stopErr)}
}

// ips returns the pod's addresses, which are the node's if the pod uses the host network.
func (r *run) ips() []string {
	if r.pod.Spec.HostNetwork {
		return r.node.IPs
	}
	return orderedIPs(r.status, r.node)
}
