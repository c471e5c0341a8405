package cpumanager

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A node has four CPUs, of which 0 is reserved, and pods of one container each.
type node struct {
	*Manager
	t       *testing.T
	dir     string
	sys     fstest.MapFS
	policy  Policy
	synced  bool
	pods    []*v1.Pod
	running map[string]string // the containers' CPUs, by pod name
	changed []types.UID
}

func newNode(t *testing.T) *node {
	n := &node{t: t, dir: t.TempDir(), sys: sysfs(1, 4, 1), policy: Policy{Static: true, ReservedCount: 1}, running: map[string]string{}}
	n.restart()
	n.synced = true
	return n
}

// restart replaces the Manager. Containers keep running, and the pods are not known yet.
func (n *node) restart() {
	n.t.Helper()
	n.synced = false
	var err error
	n.Manager, err = New(Config{
		Policy: n.policy, Dir: n.dir, Sys: n.sys, Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
		Allowed: func() cpuset.CPUSet { return cpuset.CPUSet{} },
		Changed: func(uid types.UID) { n.changed = append(n.changed, uid) },
		Users: func() (sets.Set[types.UID], bool) {
			users := sets.New[types.UID]()
			for _, pod := range n.pods {
				users.Insert(pod.UID)
			}
			return users, n.synced
		},
		Running: func() (all []Container, known bool) {
			for _, name := range slices.Sorted(maps.Keys(n.running)) {
				all = append(all, Container{Pod: types.UID(name), Name: "main", ID: name, CPUs: n.running[name]})
			}
			return all, true
		},
		Pin: func(_ context.Context, id, cpus string) error {
			n.running[id] = cpus
			return nil
		},
	})
	if err != nil {
		n.t.Fatal(err)
	}
}

// adopt syncs the running pods, newest first, as their workers do after a restart.
func (n *node) adopt() {
	for _, pod := range slices.Backward(n.pods) {
		n.CPUSets(pod)
	}
	n.synced = true
}

func (n *node) start(name, cpu string) {
	n.t.Helper()
	pod := guaranteed(name, cpu)
	if err := n.Admit(pod, n.pods); err != nil {
		n.t.Fatal(err)
	}
	n.pods = append(n.pods, pod)
	n.PodsPublished()
	n.running[name] = n.CPUSets(pod).Of("main").String()
}

func (n *node) stop(name string) {
	n.pods = slices.DeleteFunc(n.pods, func(pod *v1.Pod) bool { return pod.Name == name })
	delete(n.running, name)
}

func (n *node) setOnline(cpus string) {
	n.sys["devices/system/cpu/online"] = &fstest.MapFile{Data: []byte(cpus)}
}

// want reconciles, and checks the containers' CPUs and the problems.
func (n *node) want(cpus string, problems ...health.Code) {
	n.t.Helper()
	_, err := n.reconcile(n.t.Context())
	n.report(err)
	if got := n.describe(); got != cpus {
		n.t.Errorf("got the CPUs %q, want %q", got, cpus)
	}
	var got []health.Code
	for _, p := range n.Problems("node") {
		got = append(got, p.Code)
	}
	if !slices.Equal(got, problems) {
		n.t.Errorf("got the problems %v, want %v", n.Problems("node"), problems)
	}
}

func (n *node) describe() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(n.running)) {
		all = append(all, name+"="+n.running[name])
	}
	return strings.Join(all, " ")
}

// busyNode returns a node on which a and b have exclusive CPUs.
func busyNode(t *testing.T) *node {
	n := newNode(t)
	n.start("shared", "500m")
	n.start("a", "1")
	n.start("b", "1")
	n.want("a=1 b=2 shared=0,3")
	return n
}

func TestAdmission(t *testing.T) {
	n := busyNode(t)
	if err := n.Admit(guaranteed("c", "2"), n.pods); err == nil || !strings.Contains(err.Error(), "requested=2, available=1") {
		t.Errorf("got %v, want a rejection", err)
	}
	n.want("a=1 b=2 shared=0,3")
	n.stop("a")
	n.start("c", "2") // before the release of a's CPU has been reconciled
	n.want("b=2 c=1,3 shared=0")
	n.stop("c")
	n.want("b=2 shared=0-1,3")

	if err := n.Admit(guaranteed("d", "1"), n.pods); err != nil {
		t.Fatal(err)
	}
	n.want("b=2 shared=0,3") // although Users does not list d yet
}

func TestResize(t *testing.T) {
	n := newNode(t)
	for _, c := range []struct {
		from, to string
		allowed  bool
	}{{"1", "1000m", true}, {"500m", "1500m", true}, {"1", "2", false}, {"1", "500m", false}, {"500m", "1", false}} {
		if err := n.CheckResize(guaranteed("a", c.to), guaranteed("a", c.from)); (err == nil) != c.allowed {
			t.Errorf("from %s to %s: got %v", c.from, c.to, err)
		}
	}
}

func TestRestart(t *testing.T) {
	for name, checkpoint := range map[string]string{"empty": "", "truncated": upstreamV4[:40], "stale": upstreamV4, "of another policy": upstreamNone} {
		t.Run(name, func(t *testing.T) {
			n := busyNode(t)
			if err := os.WriteFile(n.checkpointPath(), []byte(checkpoint), 0o600); err != nil {
				t.Fatal(err)
			}
			n.restart()
			if _, err := n.reconcile(t.Context()); err != nil || n.running["a"] != "1" || n.running["b"] != "2" {
				t.Errorf("before the pods are known: got %s, %v", n.describe(), err)
			}
			n.adopt()
			n.want("a=1 b=2 shared=0,3")
		})
	}
}

func TestReboot(t *testing.T) {
	n := busyNode(t)
	n.pods, n.running = nil, map[string]string{}
	n.restart()
	n.start("b", "1")
	n.start("static", "2") // a was deleted meanwhile, which only the API can tell
	n.want("b=2 static=0,3", health.CPUsNotExclusive)
	n.synced = true
	n.want("b=2 static=1,3")
}

func TestUnwritableCheckpoint(t *testing.T) {
	n := newNode(t)
	if err := os.Remove(n.dir); err != nil {
		t.Fatal(err)
	}
	n.start("a", "1")
	n.start("b", "1")
	n.want("a=1 b=2", health.CPUPinningFailed)
	n.restart()
	n.adopt()
	n.want("a=1 b=2", health.CPUPinningFailed)
	if err := os.Mkdir(n.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	n.want("a=1 b=2")
	if _, assigned := n.load(); len(assigned) != 2 {
		t.Errorf("got the checkpoint %v, want two pods", assigned)
	}
}

func TestOfflineCPUs(t *testing.T) {
	n := busyNode(t)
	n.setOnline("0,2-3")
	n.want("a=3 b=2 shared=0")
	n.setOnline("0,2")
	n.want("a=0 b=2 shared=0", health.CPUsNotExclusive)
	n.restart()
	n.adopt()
	n.want("a=0 b=2 shared=0", health.CPUsNotExclusive)
	n.setOnline("0-3")
	n.want("a=1 b=2 shared=0,3")
	if want := []types.UID{"a", "a"}; !slices.Equal(n.changed, want) {
		t.Errorf("got the changes %v, want %v", n.changed, want)
	}
}

func TestChangedReservation(t *testing.T) {
	n := busyNode(t)
	n.policy.Reserved = cpuset.New(1, 9)
	n.restart()
	n.adopt()
	n.want("a=0 b=2 shared=1,3", health.ReservedCPUsUnavailable)
}

func TestChangedPolicy(t *testing.T) {
	n := busyNode(t)
	n.policy.Static = false
	n.restart()
	stop := testkit.Run(t, n.Run)
	testkit.Until(t, "the checkpoint is removed", func() bool {
		_, err := os.Stat(n.checkpointPath())
		return errors.Is(err, fs.ErrNotExist)
	})
	stop()
	if got, want := n.describe(), "a=0-3 b=0-3 shared=0-3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	n.policy.Static = true
	n.restart()
	n.adopt()
	n.want("a=2 b=1 shared=0,3")
}

// TestUnused checks that the policy none needs neither sysfs, the runtime nor the registry, and
// leaves upstream's checkpoint alone.
func TestUnused(t *testing.T) {
	path := filepath.Join(t.TempDir(), checkpointFile)
	if err := os.WriteFile(path, []byte(upstreamNone), 0o600); err != nil {
		t.Fatal(err)
	}
	m, err := New(Config{Dir: filepath.Dir(path)})
	if err != nil {
		t.Fatal(err)
	}
	stop := testkit.Run(t, m.Run)
	pod := guaranteed("a", "1")
	if err := m.Admit(pod, nil); err != nil {
		t.Fatal(err)
	}
	if err := m.CheckResize(guaranteed("a", "2"), pod); err != nil || !m.CPUSets(pod).Of("main").IsEmpty() {
		t.Errorf("got the CPUs %v, %v", m.CPUSets(pod), err)
	}
	m.PodsPublished()
	stop()
	if got, err := os.ReadFile(path); err != nil || string(got) != upstreamNone {
		t.Errorf("got the checkpoint %s, %v", got, err)
	}
}

func TestTopologyPolicy(t *testing.T) {
	aligned := Policy{Topology: "single-numa-node"}
	if err := aligned.CheckHost(sysfs(1, 2, 2)); err != nil {
		t.Error(err)
	}
	if err := aligned.CheckHost(fstest.MapFS{}); err != nil {
		t.Error(err)
	}
	if err := (Policy{Static: true}).CheckHost(sysfs(2, 2, 2)); err != nil {
		t.Error(err)
	}
	if _, err := New(Config{Policy: aligned, Sys: sysfs(2, 2, 2)}); err == nil || !strings.Contains(err.Error(), "this host has 2") {
		t.Errorf("two NUMA nodes: got %v", err)
	}
}
