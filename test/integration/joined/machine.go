package joined

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A Container is a container in the runtime.
type Container struct {
	Pod     types.NamespacedName
	UID     types.UID // of the pod
	Name    string
	ID      string
	Attempt uint32
	Running bool
}

// Containers returns the runtime's containers, ordered by pod, name and attempt.
func (n *Node) Containers(ctx context.Context) (all []Container, err error) {
	conn, err := cri.Dial(n.host().Endpoint())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	answer, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, err
	}
	for _, c := range answer.GetContainers() {
		labels := c.GetLabels()
		all = append(all, Container{
			Pod:  types.NamespacedName{Namespace: labels[runtimelabels.PodNamespace], Name: labels[runtimelabels.PodName]},
			UID:  types.UID(labels[runtimelabels.PodUID]),
			Name: c.GetMetadata().GetName(), ID: c.GetId(), Attempt: c.GetMetadata().GetAttempt(),
			Running: c.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING,
		})
	}
	slices.SortFunc(all, func(a, b Container) int {
		return cmp.Or(cmp.Compare(a.Pod.String(), b.Pod.String()), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Attempt, b.Attempt))
	})
	return all, nil
}

// Running returns the IDs of the running containers, keyed by NAMESPACE/POD/NAME. A duplicate key
// fails the test.
func (n *Node) Running() map[string]string {
	n.t.Helper()
	running, err := n.running(n.t.Context())
	n.must("query the runtime", err)
	return running
}

func (n *Node) running(ctx context.Context) (map[string]string, error) {
	n.t.Helper()
	all, err := n.Containers(ctx)
	running := map[string]string{}
	for _, c := range all {
		key := c.Pod.String() + "/" + c.Name
		if !c.Running {
			continue
		}
		if other, twice := running[key]; twice {
			n.t.Fatalf("container %s runs twice: %s and %s", key, other, c.ID)
		}
		running[key] = c.ID
	}
	return running, err
}

// AwaitRunning waits until a container is running for each key (see Running), and returns all
// running containers. It does not need the API server.
func (n *Node) AwaitRunning(keys ...string) map[string]string {
	n.t.Helper()
	var running map[string]string
	n.Eventually(fmt.Sprintf("%q run", keys), func(ctx context.Context) (_ bool, err error) {
		running, err = n.running(ctx)
		for _, key := range keys {
			if running[key] == "" {
				return false, errors.Join(err, fmt.Errorf("running containers: %v", running))
			}
		}
		return err == nil, err
	})
	return running
}

// AwaitNotRunning waits until no container is running for a key (see Running).
func (n *Node) AwaitNotRunning(key string) {
	n.t.Helper()
	n.Eventually(key+" does not run", func(ctx context.Context) (bool, error) {
		running, err := n.running(ctx)
		return err == nil && running[key] == "", errors.Join(err, fmt.Errorf("running containers: %v", running))
	})
}

// KillRuntime simulates a crash of containerd. Containers keep running under their shims, and the
// agent restarts containerd.
func (n *Node) KillRuntime() {
	n.t.Helper()
	pid := leaks.Containerd(n.Instance)
	if pid == 0 {
		n.t.Fatal("containerd is not running")
	}
	n.must("kill containerd", syscall.Kill(pid, syscall.SIGKILL))
}

// Reboot simulates a power cut: it kills the agent, containerd, shims and containers, unmounts
// everything, and discards cgroups, links and /run. StartAgent or StartRuntime is the next boot.
func (n *Node) Reboot() {
	n.t.Helper()
	if n.life.agent != nil {
		n.KillAgent()
	}
	if leaks.Containerd(n.Instance) != 0 {
		n.KillRuntime() // first, or it would clean up after the others
	}
	n.must("kill the node's processes", n.host().Stop(n.t.Context()))
	for _, dir := range []string{n.Instance.Root, n.Instance.Run()} {
		n.Eventually("nothing is mounted below "+dir, func(context.Context) (bool, error) {
			err := mounttree.Unmount(dir)
			return err == nil, err
		})
	}
	n.must("clear /run", mounttree.Remove(n.Instance.Run()))
	n.Eventually("the node's cgroups are removed", func(context.Context) (bool, error) {
		err := n.removeCgroups()
		return err == nil, err
	})
	results, err := filepath.Glob("/var/lib/cni/results/holdfast-" + n.Instance.ID + "-*")
	n.must("find the CNI results", err)
	for _, file := range results {
		n.must("clear the CNI results", os.Remove(file))
	}
	// The pods' veth ends were removed with their namespaces.
	if out, err := exec.CommandContext(n.t.Context(), "ip", "link", "delete", n.Instance.Bridge()).CombinedOutput(); err != nil {
		n.t.Fatalf("remove the bridge: %v: %s", err, out)
	}
}

// removeCgroups removes the node's cgroups from each v1 or v2 hierarchy. The kernel rejects that until their
// last process has exited.
func (n *Node) removeCgroups() error {
	v1, _ := filepath.Glob("/sys/fs/cgroup/*" + n.Instance.CgroupParent()) // the patterns are valid
	v2, _ := filepath.Glob("/sys/fs/cgroup" + n.Instance.CgroupParent())
	for _, root := range slices.Concat(v1, v2) {
		var dirs []string
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a v1 hierarchy can have several names
			return err
		}
		for _, dir := range slices.Backward(dirs) {
			if err := os.Remove(dir); err != nil {
				return err
			}
		}
	}
	return nil
}

// AwaitNoLeaks waits until the host holds resources of the given pods only.
func (n *Node) AwaitNoLeaks(pods ...types.UID) {
	n.t.Helper()
	look := leaks.Node{Instance: n.Instance, Ctr: filepath.Join(testenv.RuntimeDir(n.t), "ctr")}
	n.Eventually("deleted pods are cleaned up", func(ctx context.Context) (bool, error) {
		left, err := leaks.Left(ctx, look, pods)
		if err == nil && len(left) > 0 {
			err = fmt.Errorf("%q", left)
		}
		return err == nil, err
	})
}
