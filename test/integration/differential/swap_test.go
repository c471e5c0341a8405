//go:build full

package differential

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/cli/kubeletcmd"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// TestSwap replaces the upstream kubelet by Holdfast on one root directory, goes back, and replaces
// it again. Each kubelet adopts, updates and deletes pods that the other has started.
func TestSwap(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare", "findmnt")
	s := newSwap(t)
	theirs := startUpstream(t, s.Node)
	s.startPlugins()
	s.writeStaticPods()
	s.runGeneration("upstream")
	s.resize("upstream-resized", v1.ResourceCPU, "150m")
	mirrors := s.mirrors()
	s.validate(theirs.args)

	toHoldfast := func() { theirs.keepMountNamespace(); theirs.stop(); s.StartAgent() }
	s.replace("by Holdfast", toHoldfast)
	s.runGeneration("holdfast")
	s.resize("upstream-resized", v1.ResourceMemory, "96Mi") // restarts the container, by its policy
	s.deferResize("holdfast-resized")
	s.checkDevices("upstream", "holdfast")

	s.replace("by upstream", func() { s.StopAgent(); theirs.start() })
	s.AwaitPod("holdfast-resized", "still waits for its resize", hasCondition(v1.PodResizePending))
	s.Run(s.devicePod("late"))
	s.Run(s.usersPod("late"))
	s.checkDevices("upstream", "holdfast", "late")
	s.deletePods("holdfast-")

	// Upstream would restart the pod of a moved manifest. Holdfast does not, also after a restart.
	s.replace("by Holdfast again", toHoldfast)
	s.replace("by a restart", func() {
		s.StopAgent()
		testkit.Must(t, os.Rename(filepath.Join(s.ManifestDir(), "etcd.yaml"), filepath.Join(s.ManifestDir(), "moved.yaml")))
		s.StartAgent()
	})
	if diff := cmp.Diff(mirrors, s.mirrors()); diff != "" {
		t.Errorf("mirror pods were replaced (-before +after):\n%s", diff)
	}
	for _, file := range []string{"moved.yaml", "plain.json"} {
		testkit.Must(t, os.Remove(filepath.Join(s.ManifestDir(), file)))
	}
	s.deletePods("")
	s.AwaitNoLeaks()
	if left, broken := s.csi.Left(), s.csi.Broken(); len(left)+len(broken) > 0 {
		t.Errorf("the CSI driver still has %q, and saw the protocol violations %q", left, broken)
	}
	loops, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	testkit.Must(t, err)
	for _, loop := range loops {
		if file, _ := os.ReadFile(loop); strings.HasPrefix(string(file), s.Instance.Root+"/") {
			t.Errorf("a loop device is left on %s", file)
		}
	}
}

// TestRootDirMovedAway starts the agent on an empty root directory while a pod still uses the old
// one. The pod must restart, or its ConfigMaps and tokens would never be updated again.
func TestRootDirMovedAway(t *testing.T) {
	s := newSwap(t)
	pod := s.Run(s.pod("agent"))
	s.StopAgent()
	root := s.Instance.Path("kubelet")
	testkit.Must(t, errors.Join(mounttree.Unmount(root), os.Rename(root, root+".before")))
	s.StartAgent()
	s.awaitUpdate()
	s.awaitUpdate()
	s.AwaitPod(pod.Name, "has restarted once", func(pod *v1.Pod) error {
		if c := pod.Status.ContainerStatuses[0]; c.RestartCount != 1 || !c.Ready {
			return fmt.Errorf("status %+v", c)
		}
		return nil
	})
	s.Eventually("an event gives the cause", func(ctx context.Context) (bool, error) {
		events, err := s.Admin.CoreV1().Events(pod.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=" + reason.StaleMounts})
		return err == nil && len(events.Items) > 0, err
	})
}

// replace calls change, and checks that the new kubelet manages all pods and has disturbed none.
func (s *swap) replace(how string, change func()) {
	s.t.Helper()
	s.t.Log("replacing the kubelet", how)
	containers, tokens := s.Running(), s.readAll("/live/token")
	change()
	// A kubelet may write the first value before it has synced the pod, and the second while it does.
	for range 3 {
		s.awaitUpdate()
	}
	if diff := cmp.Diff(containers, s.Running()); diff != "" {
		s.t.Fatalf("replaced %s: running containers (-before +after):\n%s", how, diff)
	}
	for name, token := range s.readAll("/live/token") {
		if token == tokens[name] {
			s.t.Errorf("replaced %s: the token of %s was not renewed", how, name)
		}
		s.AwaitPodReady(name)
	}
	for file, want := range s.written {
		if got, err := s.read(file.pod, file.path); err != nil || !strings.HasPrefix(got, want) {
			s.t.Errorf("replaced %s: %s in %s has %.40q (%v), want %q", how, file.path, file.pod, got, err, want)
		}
	}
}

// awaitUpdate changes the ConfigMap and every pod's annotation, and waits until all containers see
// both.
func (s *swap) awaitUpdate() {
	s.t.Helper()
	s.round++
	ctx, core, want := s.t.Context(), s.Admin.CoreV1(), fmt.Sprint(s.round)
	_, err := core.ConfigMaps(metav1.NamespaceDefault).Patch(ctx, "settings", types.MergePatchType, fmt.Appendf(nil, `{"data":{"round":%q}}`, want), metav1.PatchOptions{})
	testkit.Must(s.t, err)
	for _, pod := range s.apiPods() {
		_, err := core.Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType, fmt.Appendf(nil, `{"metadata":{"annotations":{"round":%q}}}`, want), metav1.PatchOptions{})
		testkit.Must(s.t, err)
	}
	for _, pod := range s.apiPods() {
		for _, path := range []string{"/live/round", "/settings/round"} {
			s.Eventually(fmt.Sprintf("%s in %s is updated", path, pod.Name), func(context.Context) (bool, error) {
				got, err := s.read(pod.Name, path)
				return got == want, errors.Join(err, fmt.Errorf("got %q, want %q", got, want))
			})
		}
	}
}

// validate runs `config validate --in-place` with the flags of the running upstream kubelet.
func (s *swap) validate(flags []string) {
	s.t.Helper()
	run := func() (string, error) {
		var out strings.Builder
		cmd := kubeletcmd.New("holdfast-kubelet")
		cmd.SetArgs(append([]string{"config", "validate", "--in-place"}, flags...))
		cmd.SetErr(&out)
		cmd.SilenceUsage = true
		err := cmd.ExecuteContext(s.t.Context())
		return out.String(), err
	}
	if out, err := run(); err != nil {
		s.t.Errorf("config validate: %v:\n%s", err, out)
	}

	pod := joined.Pod("flex")
	pod.Spec.NodeName = s.Name
	pod.Spec.Volumes = []v1.Volume{{Name: "old", VolumeSource: v1.VolumeSource{FlexVolume: &v1.FlexVolumeSource{Driver: "example.com/disk"}}}}
	pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "old", MountPath: "/old"}}
	s.Create(pod)
	if out, err := run(); err == nil || !strings.Contains(out, "pod default/flex is not supported") {
		s.t.Errorf("config validate with a flexVolume: %v:\n%s", err, out)
	}
	s.deletePods("flex")
}

// resize sets the request and the limit of a resource, and waits until the container has them.
func (s *swap) resize(name string, resource v1.ResourceName, amount string) {
	s.t.Helper()
	s.requestResize(name, resource, amount)
	s.AwaitPod(name, "is resized", func(pod *v1.Pod) error {
		c := pod.Status.ContainerStatuses[0]
		if !c.Ready || c.Resources == nil || c.Resources.Limits.Name(resource, "").String() != amount || hasCondition(v1.PodResizeInProgress)(pod) == nil {
			return fmt.Errorf("status %+v", c)
		}
		return nil
	})
}

// deferResize requests all of the node's CPU, which does not fit beside the other pods.
func (s *swap) deferResize(name string) {
	s.t.Helper()
	node, err := s.Admin.CoreV1().Nodes().Get(s.t.Context(), s.Name, metav1.GetOptions{})
	testkit.Must(s.t, err)
	s.requestResize(name, v1.ResourceCPU, node.Status.Allocatable.Cpu().String())
	s.AwaitPod(name, "waits for its resize", hasCondition(v1.PodResizePending))
}

func (s *swap) requestResize(name string, resource v1.ResourceName, amount string) {
	s.t.Helper()
	patch := fmt.Appendf(nil, `{"spec":{"containers":[{"name":"main","resources":{"requests":{%[1]q:%[2]q},"limits":{%[1]q:%[2]q}}}]}}`, resource, amount)
	_, err := s.Admin.CoreV1().Pods(metav1.NamespaceDefault).Patch(s.t.Context(), name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "resize")
	testkit.Must(s.t, err)
}

func hasCondition(kind v1.PodConditionType) func(*v1.Pod) error {
	return func(pod *v1.Pod) error {
		if !slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool { return c.Type == kind }) {
			return fmt.Errorf("conditions %v", pod.Status.Conditions)
		}
		return nil
	}
}

// checkDevices checks that the generations' pods share neither a device nor user IDs.
func (s *swap) checkDevices(generations ...string) {
	s.t.Helper()
	users := map[string]bool{}
	for _, generation := range generations {
		ids, err := s.read(generation+"-users", "/../uid_map")
		testkit.Must(s.t, err)
		users[ids] = true
	}
	if len(users) != len(generations) {
		s.t.Errorf("the pods of %q have the user namespaces %q", generations, slices.Sorted(maps.Keys(users)))
	}
	calls := slices.Sorted(slices.Values(s.devices.Calls()))
	if len(calls) != len(generations) || len(slices.Compact(slices.Clone(calls))) != len(calls) {
		s.t.Errorf("the device plugin got %q, want one call with a different device for each of %q", calls, generations)
	}
}

// mirrors waits until the static pods are ready, and returns the UIDs of their mirror pods.
func (s *swap) mirrors() []types.UID {
	s.t.Helper()
	return []types.UID{s.AwaitPodReady("etcd-" + s.Name).UID, s.AwaitPodReady("plain-" + s.Name).UID}
}

// deletePods deletes the API's pods whose name has a prefix, and waits until the kubelet has
// removed them and their mounts.
func (s *swap) deletePods(prefix string) {
	s.t.Helper()
	pods := slices.DeleteFunc(s.apiPods(), func(pod v1.Pod) bool { return !strings.HasPrefix(pod.Name, prefix) })
	for _, pod := range pods {
		s.Delete(pod.Name)
	}
	for _, pod := range pods {
		s.AwaitGone(pod.Name, pod.UID)
		testkit.Eventually(s.t, "pod "+pod.Name+" has no mount", func() error {
			table, err := os.ReadFile("/proc/self/mountinfo")
			if left := re(".*"+string(pod.UID)+".*").FindAllString(string(table), -1); len(left) > 0 {
				return errors.New(strings.Join(left, "\n"))
			}
			return err
		})
	}
	maps.DeleteFunc(s.written, func(f podFile, _ string) bool { return strings.HasPrefix(f.pod, prefix) })
}
