//go:build full

package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/test/faults/faultpoint"
	"github.com/holdfast-dev/holdfast/test/faults/hang"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// crowdSize is the number of static pods that start and stop during a disruption.
const crowdSize = 5

// crowdPod has an init container, a sidecar and a hook, so that a disruption can hit many points of
// its lifecycle.
const crowdPod = `apiVersion: v1
kind: Pod
metadata: {name: crowd-%d, labels: {crowd: "yes"}}
spec:
  terminationGracePeriodSeconds: 2
  initContainers:
  - {name: first, image: "holdfast.local/demo:latest", args: [echo, ready]}
  - {name: side, image: "holdfast.local/demo:latest", args: [sleep, 61m7s], restartPolicy: Always}
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [sleep, 61m7s]
    lifecycle: {preStop: {exec: {command: [/demo, echo, bye]}}}
    volumeMounts: [{name: fast, mountPath: /fast}]
  volumes:
  - {name: fast, emptyDir: {medium: Memory}}
`

func startCrowd(n *node) {
	n.t.Helper()
	for i := range crowdSize {
		n.write(fmt.Sprintf("crowd-%d.yaml", i), fmt.Sprintf(crowdPod, i))
	}
}

func stopCrowd(n *node) {
	n.t.Helper()
	for i := range crowdSize {
		n.remove(fmt.Sprintf("crowd-%d.yaml", i))
	}
}

// crowdIs returns nil once exactly the given number of crowd pods exist, all are ready, and the
// others are cleaned up.
func crowdIs(n *node, size int) error {
	n.t.Helper()
	pods, err := n.podsOf(v1.NamespaceDefault, "crowd=yes")
	if err != nil {
		return err
	}
	for i := range pods {
		if p := &pods[i]; !podutil.IsPodReady(p) {
			return fmt.Errorf("pod %s is not ready: %+v", p.Name, p.Status)
		}
	}
	if len(pods) != size {
		return fmt.Errorf("%d pods, want %d", len(pods), size)
	}
	left, err := n.left()
	if err == nil && len(left) > 0 {
		err = errors.New("left: " + strings.Join(left, "\n"))
	}
	return err
}

// A disruption is injected while pods start or stop. The returned function ends it.
type disruption struct {
	name string
	make func(n *faultNode, random *rand.Rand) (end func())
	long bool // soak tier only
}

var disruptions = []disruption{
	{"containerd is killed", killContainerd, false},
	{"containerd is killed again and again", func(n *faultNode, random *rand.Rand) func() {
		for range 3 {
			killContainerd(n, random)
			time.Sleep(time.Duration(random.Int64N(int64(2 * time.Second))))
		}
		return func() {}
	}, true},
	{"containerd hangs for a while", func(n *faultNode, _ *rand.Rand) func() {
		pid := stopContainerd(n.node)
		time.Sleep(3 * time.Second)
		return func() { _ = syscall.Kill(pid, syscall.SIGCONT) }
	}, true},
	{"containerd hangs until it is replaced", func(n *faultNode, _ *rand.Rand) func() {
		pid := stopContainerd(n.node)
		n.eventually("containerd is replaced", func() error {
			if now := pidsOf(n.t, filepath.Join(n.root, "containerd", "config.toml")); len(now) != 1 || now[0] == pid {
				return fmt.Errorf("processes %v", now)
			}
			return nil
		})
		return func() {}
	}, true},
}

func killContainerd(n *faultNode, _ *rand.Rand) func() {
	var pid int
	n.eventually("containerd is running", func() error {
		pids := pidsOf(n.t, filepath.Join(n.root, "containerd", "config.toml"))
		if len(pids) != 1 {
			return fmt.Errorf("processes %v", pids)
		}
		pid = pids[0]
		return nil
	})
	kill(n.t, pid)
	return func() {}
}

func stopContainerd(n *node) (pid int) {
	n.t.Helper()
	pid = n.containerd()
	hang.Process(n.t, pid)
	return pid
}

// proxied are the disruptions that a proxy in front of the runtime injects.
var proxied = []disruption{
	{"every call takes its time", func(n *faultNode, random *rand.Rand) func() {
		var mu sync.Mutex // guards random against concurrent calls
		n.proxy.Set(func(faultpoint.Call) faultpoint.Fault {
			mu.Lock()
			defer mu.Unlock()
			return faultpoint.Fault{Delay: time.Duration(random.Int64N(int64(700 * time.Millisecond)))}
		})
		return func() {}
	}, true},
}

// TestRuntimeFailuresUnderLoad kills, hangs and slows the runtime while pods start and while they
// stop. The pods converge, nothing leaks, and a running pod is not disturbed. Most cases need the
// soak tier.
func TestRuntimeFailuresUnderLoad(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.configure("  runtimeRequestTimeout: 5s\n")
	n.up()
	random := seeded(t)
	n.write("stays.yaml", servePod("stays"))
	before := containers(n.running("stays-edge-1"))
	f := &faultNode{node: n}
	for _, tr := range disruptions {
		f.underLoad(t, tr, random)
	}
	f = behindProxy(n)
	for _, tr := range proxied {
		f.underLoad(t, tr, random)
	}
	f.proxy.Set(func(faultpoint.Call) faultpoint.Fault { return faultpoint.Fault{} })
	step(t, "the start of one pod hangs", func(t *testing.T) {
		n.t = t
		f.oneHangs("RunPodSandbox", "crowd-0", "FailedCreatePodSandBox", func() { startCrowd(n) }, crowdSize-1, crowdSize)
	})
	if testkit.Soak {
		step(t, "the end of one pod hangs", func(t *testing.T) {
			n.t = t
			id := strings.TrimPrefix(n.pod("crowd-0-edge-1").Status.ContainerStatuses[0].ContainerID, "containerd://")
			f.oneHangs("StopContainer", id, "FailedKillPod", func() { stopCrowd(n) }, 0, 0)
		})
	}
	n.t = t
	if after := containers(n.running("stays-edge-1")); after != before {
		t.Errorf("a running pod was disturbed: %s, previously %s", after, before)
	}
}

// underLoad injects a disruption shortly after the crowd begins to start, and again after it begins
// to stop.
func (n *faultNode) underLoad(t *testing.T, tr disruption, random *rand.Rand) {
	t.Helper()
	if tr.long && !testkit.Soak {
		return
	}
	step(t, tr.name, func(t *testing.T) {
		n.t = t
		for _, work := range []struct {
			name  string
			begin func()
			size  int
		}{{"pods come", func() { startCrowd(n.node) }, crowdSize}, {"pods go", func() { stopCrowd(n.node) }, 0}} {
			work.begin()
			after := time.Duration(random.Int64N(int64(1500 * time.Millisecond)))
			t.Logf("%s: after %v", work.name, after)
			time.Sleep(after)
			end := tr.make(n, random)
			end()
			n.eventually(work.name, func() error { return crowdIs(n.node, work.size) })
		}
	})
}

// oneHangs hangs one pod's runtime call while other pods are syncing. The others are not blocked,
// the hang is reported, and the pod proceeds once the runtime responds.
func (n *faultNode) oneHangs(verb, names, event string, begin func(), beside, then int) {
	n.t.Helper()
	n.proxy.Set(func(c faultpoint.Call) faultpoint.Fault {
		return faultpoint.Fault{Hang: c.Verb == verb && c.Names(names)}
	})
	begin()
	n.eventually("the other pods are not blocked", func() error {
		pods, err := n.podsOf(v1.NamespaceDefault, "crowd=yes")
		if err != nil {
			return err
		}
		ready, there := 0, false
		for i := range pods {
			switch {
			case pods[i].Name == "crowd-0-edge-1":
				there = true
			case podutil.IsPodReady(&pods[i]):
				ready++
			}
		}
		if ready != beside || !there {
			return fmt.Errorf("%d are ready, want %d; the hung pod exists: %v", ready, beside, there)
		}
		return nil
	})
	n.eventually("the event names the hung call", func() error {
		out, err := n.tryKubectl("", "get", "events", "--field-selector", "type="+v1.EventTypeWarning+",involvedObject.name=crowd-0-edge-1")
		return errors.Join(err, containsAll(out, event, "context deadline exceeded"))
	})
	n.eventually("the status names the hung call", func() error {
		out, err := n.try("status")
		if err == nil {
			return errors.New("status exits 0")
		}
		return containsAll(out, "Pod default/crowd-0-edge-1", "deadline exceeded")
	})
	n.proxy.Set(func(faultpoint.Call) faultpoint.Fault { return faultpoint.Fault{} })
	n.eventually("the hung pod proceeds", func() error { return crowdIs(n.node, then) })
}
