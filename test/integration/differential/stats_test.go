//go:build full

package differential

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

func TestMain(m *testing.M) { joined.Main(m) }

// TestStatsMatchUpstream compares the node's capacity, every field of the Summary, and the names
// and labels of the usage series. A difference that intended does not list fails it.
func TestStatsMatchUpstream(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare")
	ours := joined.Start(t, joined.Config{Name: "node-h"})
	theirs := joined.Start(t, joined.Config{Name: "node-u", Beside: ours})
	startUpstream(t, theirs)
	names := [2]*strings.Replacer{runPods(t, ours), runPods(t, theirs)}

	var differences []string
	defer func() {
		if t.Failed() {
			t.Logf("differences:\n%s", strings.Join(differences, "\n"))
		}
	}()
	// The two kubelets sample on their own schedules.
	ours.Eventually("the kubelets agree", func(ctx context.Context) (bool, error) {
		time.Sleep(time.Second) // a comparison is expensive
		a, errOurs := observe(ctx, ours, names[0])
		b, errTheirs := observe(ctx, theirs, names[1])
		if err := errors.Join(errOurs, errTheirs); err != nil {
			return false, err
		}
		differences = compare(a, b)
		for key, least := range sentinels {
			if n, known := a[key].(float64); !known || n < least {
				differences = append(differences, fmt.Sprintf("%s: Holdfast has %v, want at least %v", key, a[key], least))
			}
		}
		return len(differences) == 0, fmt.Errorf("%d of %d facts differ", len(differences), len(a))
	})
}

// sentinels holds lower bounds for the facts that take longest to appear. They keep two kubelets that
// know nothing yet from agreeing.
var sentinels = map[string]float64{
	"pods[limited].containers[main].cpu.usageNanoCores":                                     0,
	"pods[limited].containers[main].memory.rssBytes":                                        64 * mib,
	"pods[limited].ephemeral-storage.usedBytes":                                             8 * mib,
	`kubelet_volume_stats_capacity_bytes{namespace="default",persistentvolumeclaim="data"}`: 1,
}

// runPods runs the workload on n. It returns a replacer that removes from names, paths and IDs what
// is particular to n.
func runPods(t *testing.T, n *joined.Node) *strings.Replacer {
	t.Helper()
	suffix := "-" + n.Name
	createClaim(t, n, "data"+suffix)
	pods := workload("data" + suffix)
	for _, pod := range pods {
		pod.Name += suffix
		pod.Spec.NodeName, pod.Spec.AutomountServiceAccountToken = n.Name, new(false)
		n.Create(pod)
	}
	names := []string{suffix, "", n.Name, "NODE", n.Instance.CgroupParent(), "/PARENT"}
	for _, pod := range pods {
		if pod.Spec.RestartPolicy == v1.RestartPolicyNever {
			pod = n.AwaitPod(pod.Name, "has succeeded", func(pod *v1.Pod) error {
				if pod.Status.Phase != v1.PodSucceeded {
					return fmt.Errorf("phase %s", pod.Status.Phase)
				}
				return nil
			})
		} else {
			pod = n.AwaitPodReady(pod.Name)
		}
		names = append(names, string(pod.UID), "-"+strings.TrimSuffix(pod.Name, suffix))
		for _, c := range pod.Status.ContainerStatuses {
			_, id, _ := strings.Cut(c.ContainerID, "://")
			names = append(names, id, c.Name)
		}
	}
	return strings.NewReplacer(names...)
}

// workload returns pods of each QoS class that use memory, a layer, volumes and the host's network,
// and one that finishes.
func workload(claim string) []*v1.Pod {
	limited := joined.Pod("limited", "burn", "memory", "64Mi")
	main := &limited.Spec.Containers[0]
	main.Resources.Limits = v1.ResourceList{v1.ResourceCPU: resource.MustParse("300m"), v1.ResourceMemory: resource.MustParse("256Mi")}
	main.VolumeMounts = []v1.VolumeMount{{Name: "scratch", MountPath: "/scratch"}}
	main.Lifecycle = &v1.Lifecycle{PostStart: &v1.LifecycleHandler{Exec: &v1.ExecAction{Command: []string{"/demo", "burn", "disk", "/layer", "5Mi"}}}}
	fill := joined.Pod("", "burn", "disk", "/scratch/file", "3Mi").Spec.Containers[0]
	fill.Name, fill.Resources, fill.VolumeMounts = "fill", main.Resources, main.VolumeMounts
	limited.Spec.InitContainers = []v1.Container{fill}
	limited.Spec.Volumes = []v1.Volume{{Name: "scratch", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}}}

	claimed := joined.Pod("claimed")
	claimed.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse("100m")}
	claimed.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "data", MountPath: "/data"}}
	claimed.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}

	host := joined.Pod("host")
	host.Spec.HostNetwork = true

	finished := joined.Pod("finished", "exit", "0")
	finished.Spec.RestartPolicy = v1.RestartPolicyNever
	return []*v1.Pod{limited, claimed, host, finished}
}

// createClaim creates a claim and a local volume on n for it.
func createClaim(t *testing.T, n *joined.Node, name string) {
	t.Helper()
	size, modes := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")}, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	onNode := v1.NodeSelectorRequirement{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{n.Name}}
	_, err := n.Admin.CoreV1().PersistentVolumes().Create(t.Context(), &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			Capacity: size, AccessModes: modes, PersistentVolumeSource: v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: t.TempDir()}},
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{onNode}}}}},
		},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = n.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       v1.PersistentVolumeClaimSpec{AccessModes: modes, VolumeName: name, Resources: v1.VolumeResourceRequirements{Requests: size}},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
}
