package podsync

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// actions lists what must be done to make a pod's containers match its spec, in the order of the
// fields.
type actions struct {
	// resets are the containers to remove for the restart rule RestartAllContainers. If there are any,
	// the plan has no other action.
	resets []observed.ContainerStatus

	killPod  bool   // stop all containers and the sandbox
	kills    []kill // the containers to stop if killPod is not set
	removals removals

	createSandbox   bool
	replacesSandbox bool   // the new sandbox replaces an existing sandbox
	sandboxID       string // the sandbox to use unless createSandbox is set
	attempt         uint32 // the sandbox's attempt number

	resizes  []resize // in this order
	restarts bool     // some kills and starts are caused by a resize
	starts   []start  // in this order
}

// A resize changes the resources of a running container.
type resize struct {
	id, name   string
	want, have *runtimeapi.LinuxContainerResources // have is nil if unknown
}

// A kill stops a container.
type kill struct {
	id      string
	name    string
	message string
	probe   *v1.Probe // the probe whose failure is the cause; nil if none
}

// A start starts a container, unless it is in backoff.
type start struct {
	container *v1.Container
	init      bool                      // later containers wait for it, unless it is a sidecar
	target    string                    // the container whose PID namespace an ephemeral container joins; empty if none
	previous  *observed.ContainerStatus // the newest container with that name, or nil

	// failed is when previous exited, or the current time if previous is killed for a failed probe.
	// Otherwise it is zero.
	failed time.Time
	until  time.Time   // end of the backoff; zero if none
	wait   reason.Wait // what the container's status shows during the backoff
}

// removals are the dead containers and sandboxes that are no longer needed.
type removals struct {
	containers []observed.ContainerStatus
	sandboxes  []string
}

// backoffs returns the crash backoff of an exited container.
type backoffs interface {
	until(key string, failed time.Time) (time.Time, time.Duration)
}

// plan computes the actions for a pod that should be running. It follows the upstream kubelet's
// rules for sandboxes, init containers, sidecars and restart policies.
func plan(in planInput) actions {
	if in.restartAll {
		return actions{resets: resets(in.pod, in.status)}
	}
	p := planner{pod: in.pod, status: in.status, probes: in.probes, sizes: in.sizes, finished: in.finished, notResized: in.notResized}
	p.sandbox(in.newSandbox)
	if p.out.createSandbox || p.out.killPod {
		p.planNewSandbox()
	} else {
		p.ephemeral()
		if p.initialize() {
			p.regular()
		}
	}
	p.out.removals = planRemovals(in.status)
	for i := range p.out.starts {
		p.applyBackoff(&p.out.starts[i], in.backoffs, in.now)
	}
	sortResizes(p.out.resizes)
	return p.out
}

// A planInput contains everything from which a plan is computed.
type planInput struct {
	pod      *v1.Pod
	status   *observed.Status
	probes   results
	backoffs backoffs
	sizes    sizes
	now      time.Time
	finished sets.Set[string] // the containers that have run and must not run again

	notResized sets.Set[string] // the IDs of the containers whose resources in the spec are known to be unchanged

	restartAll bool // restart all containers in the existing sandbox
	newSandbox bool // replace the sandbox, even if it is healthy
}

// finished returns the regular and ephemeral containers that have exited and will not restart. The pod's
// status still shows them after the runtime's record of a container is removed.
func finished(pod *v1.Pod, status *v1.PodStatus) sets.Set[string] {
	names := sets.New[string]()
	for i := range status.ContainerStatuses {
		s := &status.ContainerStatuses[i]
		c := criconfig.Container(pod, s.Name)
		if exit := s.State.Terminated; exit != nil && c != nil && !podutil.ContainerShouldRestart(*c, pod.Spec, exit.ExitCode) {
			names.Insert(s.Name)
		}
	}
	for i := range status.EphemeralContainerStatuses {
		if s := &status.EphemeralContainerStatuses[i]; s.State.Terminated != nil {
			names.Insert(s.Name)
		}
	}
	return names
}

// A planner is the state of one call to plan. Its methods add actions to out.
type planner struct {
	sizes      sizes
	pod        *v1.Pod
	status     *observed.Status
	probes     results
	finished   sets.Set[string]
	notResized sets.Set[string]
	out        actions
}

// sandbox decides whether the pod needs a new sandbox. It does if replace is set, or if the pod has no
// ready sandbox or several. It also does if the sandbox is in the wrong network namespace or has lost
// its IP.
func (p *planner) sandbox(replace bool) {
	all := p.status.Sandboxes
	if len(all) == 0 {
		p.out.createSandbox = true
		return
	}

	newest := all[0]
	ready := 0
	for _, s := range all {
		if s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			ready++
		}
	}

	p.out.sandboxID = newest.GetId()
	p.out.attempt = newest.GetMetadata().GetAttempt()
	network := runtimeapi.NamespaceMode_POD
	if p.pod.Spec.HostNetwork {
		network = runtimeapi.NamespaceMode_NODE
	}

	notReady := newest.GetState() != runtimeapi.PodSandboxState_SANDBOX_READY
	wrongNetwork := newest.GetLinux().GetNamespaces().GetOptions().GetNetwork() != network
	lostIP := !p.pod.Spec.HostNetwork && newest.GetNetwork() != nil && newest.GetNetwork().GetIp() == ""
	if replace || ready > 1 || notReady || wrongNetwork || lostIP {
		p.out.createSandbox = true
		p.out.killPod = true
		p.out.replacesSandbox = true
		p.out.attempt++
	}
}

// planNewSandbox plans the first starts in a new sandbox, or cancels the sandbox if the pod has completed.
func (p *planner) planNewSandbox() {
	spec := &p.pod.Spec
	restartable := slices.ContainsFunc(spec.Containers, func(c v1.Container) bool { return podutil.IsContainerRestartable(*spec, c) })
	if !restartable && !p.status.Interrupted && p.out.replacesSandbox && len(p.status.Containers) > 0 {
		p.out.createSandbox = false // a new sandbox would repeat containers that must run only once
		return
	}

	var starts []start
	created := false // a regular container has been created before
	for i := range spec.Containers {
		c := &spec.Containers[i]
		last := p.status.Container(c.Name)
		if last == nil && p.finished.Has(c.Name) {
			created = true
			continue
		}
		if last != nil && last.State != observed.Unknown {
			created = true
		}
		if last != nil && last.State == observed.Exited && !p.restarts(c, last) {
			continue
		}
		starts = append(starts, start{container: c, previous: last})
	}

	if len(starts) == 0 && created {
		p.out.createSandbox = false
		return
	}
	if len(spec.InitContainers) > 0 {
		c := &spec.InitContainers[0]
		starts = []start{{container: c, init: true, previous: p.status.Container(c.Name)}}
	}
	p.out.starts = starts
}

// ephemeral plans the ephemeral containers, which start once, independently of the others.
func (p *planner) ephemeral() {
	for i := range p.pod.Spec.EphemeralContainers {
		e := &p.pod.Spec.EphemeralContainers[i]
		if p.status.Container(e.Name) == nil && !p.finished.Has(e.Name) {
			c := (*v1.Container)(&e.EphemeralContainerCommon)
			p.out.starts = append(p.out.starts, start{container: c, target: e.TargetContainerName})
		}
	}
}

// regular plans the regular containers of an initialized pod.
func (p *planner) regular() {
	running := 0
	starting := 0
	for i := range p.pod.Spec.Containers {
		c := &p.pod.Spec.Containers[i]
		last := p.status.Container(c.Name)
		if last == nil || last.State != observed.Running {
			if p.shouldStart(c, last) {
				p.start(c, last, false)
				starting++
			}
			continue
		}
		message, probe, restart := p.killReason(c, last)
		if message == "" {
			running++
			continue
		}
		if restart {
			message += ", will be restarted"
			p.start(c, last, false)
			starting++
		}
		p.out.kills = append(p.out.kills, kill{id: last.ID, name: c.Name, message: message, probe: probe})
	}

	if running == 0 && starting == 0 {
		// Only sidecars remain, and they must not keep the pod alive.
		p.out.killPod = true
		p.out.kills = nil
		p.out.starts = nil
	}
}

// start plans a start. A container in an unknown state is stopped first, so that two containers of the same
// name never run together.
func (p *planner) start(c *v1.Container, last *observed.ContainerStatus, init bool) {
	if last != nil && last.State == observed.Unknown {
		p.out.kills = append(p.out.kills, kill{id: last.ID, name: c.Name, message: fmt.Sprintf("Container is in %q state, try killing it before restart", last.State)})
	}
	p.out.starts = append(p.out.starts, start{container: c, init: init, previous: last})
}

func (p *planner) shouldStart(c *v1.Container, last *observed.ContainerStatus) bool {
	switch {
	case p.pod.DeletionTimestamp != nil:
		return false
	case last == nil:
		return !p.finished.Has(c.Name)
	case last.State != observed.Exited:
		return true
	default:
		return p.restarts(c, last)
	}
}

// restarts reports whether an exited container runs again. An interrupted one does so whatever its restart policy.
func (p *planner) restarts(c *v1.Container, last *observed.ContainerStatus) bool {
	if last.Interrupted && !p.finished.Has(c.Name) {
		return true
	}
	return podutil.ContainerShouldRestart(*c, p.pod.Spec, last.ExitCode)
}

// killReason returns why a running container must be killed and whether it restarts. message is
// empty if the container can continue to run.
func (p *planner) killReason(c *v1.Container, last *observed.ContainerStatus) (message string, probe *v1.Probe, restart bool) {
	restart = p.pod.Spec.RestartPolicy != v1.RestartPolicyNever
	if c.RestartPolicy != nil {
		restart = *c.RestartPolicy != v1.ContainerRestartPolicyNever
	}
	if last.Hash != criconfig.Hash(c) {
		return fmt.Sprintf("Container %s definition changed", c.Name), nil, true
	}
	if healthy, known := p.probes.Liveness(last.ID); known && !healthy {
		return fmt.Sprintf("Container %s failed liveness probe", c.Name), c.LivenessProbe, restart
	}
	if healthy, known := p.probes.Startup(last.ID); known && !healthy && c.StartupProbe != nil {
		return fmt.Sprintf("Container %s failed startup probe", c.Name), c.StartupProbe, restart
	}
	if p.resize(c, last) {
		return fmt.Sprintf(resizeRestartText, c.Name), nil, true
	}
	return "", nil, false
}

// initialize plans the init containers and reports whether all have completed or, for sidecars,
// started.
//
// It iterates backwards: a later init container that was started proves that the earlier ones
// completed, even if the runtime has lost them.
func (p *planner) initialize() bool {
	list := p.pod.Spec.InitContainers
	if len(list) == 0 {
		return true
	}
	firstInitStart := len(p.out.starts) // the starts planned so far are those of ephemeral containers
	// A regular container in the current sandbox proves that the initialization is done.
	done := slices.ContainsFunc(p.pod.Spec.Containers, func(c v1.Container) bool { return p.active(c.Name) != nil })
	laterStarted := done
	for i := len(list) - 1; i >= 0; i-- {
		c := &list[i]
		last := p.active(list[i].Name)
		sidecar := criconfig.IsSidecar(c)
		switch {
		case last == nil:
			if laterStarted && sidecar {
				p.start(c, p.status.Container(c.Name), true)
			}
			continue
		case laterStarted && !sidecar:
			continue
		}
		ready, failed := p.initState(c, last)
		if failed {
			p.out.killPod = true
			p.out.starts = nil
			p.out.kills = nil
			return false
		}
		switch {
		case !ready: // the next init container must wait
		case i == len(list)-1:
			done = true
		case !laterStarted:
			p.start(&list[i+1], p.status.Container(list[i+1].Name), true)
		}
		laterStarted = true
	}

	if !laterStarted {
		p.start(&list[0], p.status.Container(list[0].Name), true)
	}
	slices.SortStableFunc(p.out.starts[firstInitStart:], func(a, b start) int { return p.index(a) - p.index(b) })
	return done
}

// index returns the position of a start's container among the init containers.
func (p *planner) index(s start) int {
	return slices.IndexFunc(p.pod.Spec.InitContainers, func(c v1.Container) bool { return c.Name == s.container.Name })
}

// initState plans one init container. ready means that the next one may start, failed that the pod
// has failed.
func (p *planner) initState(c *v1.Container, last *observed.ContainerStatus) (ready, failed bool) {
	sidecar := criconfig.IsSidecar(c)
	restart := true
	switch last.State {
	case observed.Running:
		if !sidecar {
			p.resize(c, last) // validation forbids resize restart policies on plain init containers
			return false, false
		}
		return p.sidecar(c, last), false
	case observed.Exited:
		if !sidecar && initCompleted(last) {
			return true, false
		}
		restart = sidecar || p.restarts(c, last)
	case observed.Unknown:
		restart = sidecar || podutil.IsContainerRestartable(p.pod.Spec, *c) // no exit code is available
	default:
	}

	if !restart {
		return false, true
	}
	p.start(c, last, true)
	return false, false
}

// initCompleted reports whether a run of an init container has done its work. As upstream, it has not if the OOM
// killer has ended one of its processes, because a script may exit with 0 even then.
func initCompleted(run *observed.ContainerStatus) bool {
	return run.State == observed.Exited && run.ExitCode == 0 && !run.Interrupted && run.Reason != reason.OOMKilled
}

// sidecar plans a running sidecar and reports whether it counts as started.
func (p *planner) sidecar(c *v1.Container, last *observed.ContainerStatus) bool {
	message := ""
	var probe *v1.Probe
	started := true
	if c.StartupProbe != nil {
		healthy, known := p.probes.Startup(last.ID)
		started = known && healthy
		if known && !healthy {
			message = fmt.Sprintf("Init container %s failed startup probe", c.Name)
			probe = c.StartupProbe
		}
	}

	alive, livenessKnown := p.probes.Liveness(last.ID)
	livenessFailed := c.LivenessProbe != nil && livenessKnown && !alive
	switch {
	case started && last.Hash != criconfig.Hash(c):
		message = fmt.Sprintf("Init container %s definition changed", c.Name)
	case started && livenessFailed:
		message = fmt.Sprintf("Init container %s failed liveness probe", c.Name)
		probe = c.LivenessProbe
	}

	if message == "" && p.resize(c, last) {
		message = fmt.Sprintf(resizeRestartText, c.Name)
	}
	if message != "" {
		p.out.kills = append(p.out.kills, kill{id: last.ID, name: c.Name, message: message, probe: probe})
		p.start(c, last, true)
	}
	return started
}

// active returns the newest container with that name in the ready sandbox.
func (p *planner) active(name string) *observed.ContainerStatus {
	for i := range p.status.Containers {
		if c := &p.status.Containers[i]; c.Name == name && c.SandboxID == p.out.sandboxID {
			return c
		}
	}
	return nil
}

// applyBackoff delays a start if the container is in crash backoff.
func (p *planner) applyBackoff(s *start, backoffs backoffs, now time.Time) {
	var lastExit time.Time
	switch {
	case s.previous == nil, s.previous.Interrupted:
		return
	case initCompleted(s.previous) && s.init && !criconfig.IsSidecar(s.container):
		return // It has completed in an earlier sandbox.
	case s.previous.State == observed.Exited:
		s.failed = s.previous.FinishedAt
		lastExit = s.previous.FinishedAt
	case slices.ContainsFunc(p.out.kills, func(k kill) bool { return k.id == s.previous.ID && k.probe != nil }):
		// As upstream, the backoff is counted from the container's previous exit. A container that fails its
		// probe therefore restarts at once, until the backoff exceeds its run time.
		s.failed = now
		i := slices.IndexFunc(p.status.Containers, func(c observed.ContainerStatus) bool {
			return c.Name == s.container.Name && c.State == observed.Exited
		})
		if i >= 0 {
			lastExit = p.status.Containers[i].FinishedAt
		}
	default:
		return
	}

	until, length := backoffs.until(backoffKey(s.container), lastExit)
	if !now.Before(until) {
		return
	}
	s.until = until
	s.wait = reason.Wait{
		Reason:  reason.CrashLoopBackOff,
		Message: fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", length, s.container.Name, describe(p.pod)),
	}
}

// backoffKey returns the key of a container's crash backoff. A container with a new image or new
// resources starts without delay, because the change may be the remedy.
func backoffKey(c *v1.Container) string {
	requests, limits := c.Resources.Requests, c.Resources.Limits
	return fmt.Sprint(c.Name, "/", criconfig.Hash(c), requests.Cpu(), requests.Memory(), limits.Cpu(), limits.Memory())
}

// planRemovals returns the dead containers and sandboxes to remove. It retains the newest dead
// container of each name for its logs, exit code and restart count, the newest sandbox, and the sandboxes of
// retained containers.
func planRemovals(status *observed.Status) removals {
	var out removals
	retained := map[string]bool{} // container names
	needed := map[string]bool{}   // sandbox IDs
	for _, c := range status.Containers {
		switch {
		case c.State == observed.Running || c.State == observed.Unknown:
			needed[c.SandboxID] = true
		case c.State == observed.Created, retained[c.Name]:
			out.containers = append(out.containers, c)
		default:
			retained[c.Name] = true
			needed[c.SandboxID] = true
		}
	}

	for i, s := range status.Sandboxes {
		if i > 0 && s.GetState() != runtimeapi.PodSandboxState_SANDBOX_READY && !needed[s.GetId()] {
			out.sandboxes = append(out.sandboxes, s.GetId())
		}
	}
	return out
}
