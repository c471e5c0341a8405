package podsync

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// model is a pod with a runtime that executes plans instantly.
type model struct {
	t      *testing.T
	pod    *v1.Pod
	status *observed.Status
	serial int
	passed map[string]bool // init containers that have succeeded in this sandbox
	ended  map[string]bool // exited containers that the runtime still has
}

// TestRandomPlans applies random failures to random pods, and checks the invariants of every plan
// and that plans converge.
func TestRandomPlans(t *testing.T) {
	seed := testkit.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	for range 300 {
		policy := []string{"Always", "OnFailure", "Never"}[r.IntN(3)]
		containers := []string{"a", "a b"}[r.IntN(2)]
		inits := []string{"", "init i ", "sidecar s ", "init i sidecar s init j "}[r.IntN(4)]
		line := policy + ": " + inits + containers
		m := &model{t: t, pod: planPod(line), passed: map[string]bool{}, ended: map[string]bool{}}
		m.status = &observed.Status{UID: m.pod.UID}
		history := line
		for range 40 {
			history += "\n" + m.injectFailure(r) + " → " + m.apply()
			if t.Failed() {
				t.Fatal(history)
			}
		}
		m.settle(history)
	}
}

// injectFailure applies a random event and describes it.
func (m *model) injectFailure(r *rand.Rand) string {
	key := r.IntN(6)
	if key == 0 && len(m.status.Sandboxes) > 0 {
		m.status.Sandboxes[0].State = runtimeapi.PodSandboxState_SANDBOX_NOTREADY
		for i := range m.status.Containers {
			if c := &m.status.Containers[i]; c.State == observed.Running {
				c.State, c.ExitCode = observed.Exited, 137
				m.ended[c.Name] = true
			}
		}
		return "the sandbox dies"
	}
	if len(m.status.Containers) == 0 {
		return "nothing"
	}
	i := r.IntN(len(m.status.Containers))
	c := &m.status.Containers[i]
	switch {
	case key == 1 && c.State != observed.Running:
		name := c.ID
		delete(m.ended, c.Name)
		m.status.Containers = slices.Delete(m.status.Containers, i, i+1)
		return name + " is forgotten"
	case key < 4 && c.State == observed.Running:
		c.State, c.ExitCode = observed.Exited, int32(key-2) // 0 or 1, or -1 for a signal
		m.passed[c.Name] = m.passed[c.Name] || c.ExitCode == 0
		m.ended[c.Name] = true
		return fmt.Sprintf("%s exits with %d", c.ID, c.ExitCode)
	case key == 4 && c.State == observed.Running:
		c.State = observed.Unknown
		return c.ID + " is lost from sight"
	default:
		return "nothing"
	}
}

// apply computes a plan, checks it and executes it.
func (m *model) apply() string {
	m.t.Helper()
	acts := plan(planInput{pod: m.pod, status: m.status, probes: noProbes{}, backoffs: planBackoffs{}, now: epoch})
	for i := range m.status.Containers {
		c := &m.status.Containers[i]
		killed := acts.killPod || slices.ContainsFunc(acts.kills, func(k kill) bool { return k.id == c.ID })
		if killed && (c.State == observed.Running || c.State == observed.Unknown) {
			c.State, c.ExitCode = observed.Exited, 143
		}
	}
	for _, dead := range acts.removals.containers {
		m.status.Containers = slices.DeleteFunc(m.status.Containers, func(c observed.ContainerStatus) bool {
			if c.ID == dead.ID && c.State != observed.Exited && c.State != observed.Created {
				m.t.Errorf("%s is removed and is %s", c.ID, c.State)
			}
			return c.ID == dead.ID
		})
	}
	m.status.Sandboxes = slices.DeleteFunc(m.status.Sandboxes, func(s *runtimeapi.PodSandboxStatus) bool {
		return slices.Contains(acts.removals.sandboxes, s.GetId())
	})
	if acts.killPod {
		for _, s := range m.status.Sandboxes {
			s.State = runtimeapi.PodSandboxState_SANDBOX_NOTREADY
		}
	}
	if acts.createSandbox {
		m.passed = map[string]bool{}
		m.status.Sandboxes = slices.Insert(m.status.Sandboxes, 0, &runtimeapi.PodSandboxStatus{
			Id: fmt.Sprintf("s%d", acts.attempt), State: runtimeapi.PodSandboxState_SANDBOX_READY,
			Metadata: &runtimeapi.PodSandboxMetadata{Attempt: acts.attempt},
		})
	}
	for _, s := range acts.starts {
		m.start(s)
	}
	return show(acts)
}

// start starts a container and checks that it is neither a duplicate nor too early.
func (m *model) start(s start) {
	m.t.Helper()
	name := s.container.Name
	if c := m.status.Container(name); c != nil && (c.State == observed.Running || c.State == observed.Unknown) {
		m.t.Errorf("%s is started and %s is %s", name, c.ID, c.State)
	}
	if m.pod.Spec.RestartPolicy == v1.RestartPolicyNever && !s.init && m.ended[name] {
		m.t.Errorf("%s is started again", name)
	}
	for i := range m.pod.Spec.InitContainers {
		before := &m.pod.Spec.InitContainers[i]
		if before.Name == name {
			break
		}
		// A container that started after an init container in this sandbox proves that the init
		// container completed.
		if !criconfig.IsSidecar(before) && !m.passed[before.Name] {
			m.t.Errorf("%s is started before %s has succeeded", name, before.Name)
		}
	}
	m.serial++
	m.status.Containers = slices.Insert(m.status.Containers, 0, observed.ContainerStatus{
		ID: fmt.Sprintf("%s-%d", name, m.serial), Name: name, State: observed.Running, Hash: criconfig.Hash(s.container),
		SandboxID: m.status.Sandboxes[0].GetId(),
	})
}

// settle lets init containers succeed, with no further failures. The plans must converge with every
// container running or done.
func (m *model) settle(history string) {
	m.t.Helper()
	for range 12 {
		for i := range m.status.Containers {
			c := &m.status.Containers[i]
			spec := criconfig.Container(m.pod, c.Name)
			if c.State == observed.Running && isInit(m.pod, c.Name) && !criconfig.IsSidecar(spec) {
				c.State, c.ExitCode = observed.Exited, 0
				m.passed[c.Name] = true
			}
		}
		did := m.apply()
		history += "\nsettling → " + did
		if did == "" || did == "killPod" {
			break
		}
	}
	last := plan(planInput{pod: m.pod, status: m.status, probes: noProbes{}, backoffs: planBackoffs{}, now: epoch})
	if got := show(last); got != "" && got != "killPod" {
		m.t.Fatalf("does not settle: %s\n%s", got, history)
	}
	if !last.killPod && len(last.starts) == 0 {
		for i := range m.pod.Spec.Containers {
			c := m.status.Container(m.pod.Spec.Containers[i].Name)
			mustRun := m.pod.Spec.RestartPolicy == v1.RestartPolicyAlways
			if c == nil || (mustRun && c.State != observed.Running) {
				m.t.Fatalf("%s does not run:\n%s", m.pod.Spec.Containers[i].Name, history)
			}
		}
	}
}

func isInit(pod *v1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.InitContainers, func(c v1.Container) bool { return c.Name == name })
}
