package clustersim

import (
	"fmt"
	"math"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Generate returns the API of a healthy cluster. Every ten pods are a StatefulSet with a Service, and
// the first of them has a claim on a local volume. Usage rises with the number in a name.
func Generate(nodes, pods int) *API {
	a := New()
	generateNodes(a, nodes, pods)
	generatePods(a, nodes, pods)
	generateVolumes(a, nodes, pods)
	return a
}

func nodeName(i int) string { return fmt.Sprintf("node-%04d", i) }

// meta names an object that belongs to the pod with that number.
func meta(prefix string, pod int) metav1.ObjectMeta {
	name := fmt.Sprintf("%s-%05d", prefix, pod)
	return metav1.ObjectMeta{Namespace: fmt.Sprintf("team-%03d", pod/100), Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(time.Now().Add(-3 * time.Hour))}
}

func generateNodes(a *API, nodes, pods int) {
	var list v1.NodeList
	var usages []v1alpha1.NodeUsage
	var scrapes v1alpha1.List[v1alpha1.NodeScrape]
	for i := range nodes {
		m := metav1.ObjectMeta{Name: nodeName(i)}
		list.Items = append(list.Items, v1.Node{ObjectMeta: m, Status: v1.NodeStatus{
			Capacity:   v1.ResourceList{v1.ResourceCPU: resource.MustParse("4"), v1.ResourceMemory: resource.MustParse("16Gi")},
			Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}},
		}})
		usages = append(usages, v1alpha1.NodeUsage{ObjectMeta: m, NodeStats: v1alpha1.NodeStats{
			Pods: pods / nodes, Measurement: v1alpha1.Measurement{Usage: &v1alpha1.Usage{CPU: 1e9 + 2e9*int64(i)/int64(nodes), Memory: 6 << 30}},
			Filesystem: &v1alpha1.Filesystem{UsedBytes: 40 << 30, AvailableBytes: 55 << 30, CapacityBytes: 100 << 30},
		}})
		scrapes.Items = append(scrapes.Items, v1alpha1.NodeScrape{ObjectMeta: m, ScrapeResult: v1alpha1.ScrapeResult{Status: v1alpha1.ScrapeStatus{State: v1alpha1.OK}}})
	}
	a.Set("nodes", &list)
	a.Set(v1alpha1.NodeScrapes, scrapes)
	a.Set(v1alpha1.NodeUsages, serveUsages(usages, func(u *v1alpha1.NodeUsage) (string, *v1alpha1.Usage, **v1alpha1.History) {
		return u.Name, u.Usage, &u.History
	}))
	a.Set("configz", map[string]any{"kubeletconfig": map[string]any{"evictionHard": map[string]string{"memory.available": "1Gi", "nodefs.available": "10%"}}})
	a.Set("summary", struct{}{})
	a.Set(nodeName(0), &list.Items[0])
}

func generatePods(a *API, nodes, pods int) {
	var list v1.PodList
	var sets appsv1.StatefulSetList
	var services v1.ServiceList
	var usages []v1alpha1.PodUsage
	for i := range pods {
		owner := meta("app", i-i%10)
		pod := v1.Pod{
			ObjectMeta: meta("app", i),
			Spec:       v1.PodSpec{NodeName: nodeName(i % nodes), Containers: []v1.Container{{Name: "main", Image: "app:1"}}},
			Status: v1.PodStatus{
				Phase: v1.PodRunning, Conditions: []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}},
				ContainerStatuses: []v1.ContainerStatus{{Name: "main", Ready: true, State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}},
			},
		}
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: owner.Name, UID: owner.UID, Controller: new(true)}}
		if i%10 == 0 {
			pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: meta("data", i).Name}}}}
			sets.Items = append(sets.Items, appsv1.StatefulSet{ObjectMeta: owner, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(10))}, Status: appsv1.StatefulSetStatus{ReadyReplicas: 10}})
			services.Items = append(services.Items, v1.Service{ObjectMeta: owner, Spec: v1.ServiceSpec{Type: v1.ServiceTypeClusterIP, ClusterIP: v1.ClusterIPNone}})
		}
		list.Items = append(list.Items, pod)
		usages = append(usages, v1alpha1.PodUsage{ObjectMeta: meta("app", i), PodStats: v1alpha1.PodStats{
			Measurement: v1alpha1.Measurement{Usage: &v1alpha1.Usage{CPU: 20e6 + 200e6*int64(i)/int64(pods), Memory: 90 << 20}},
			Requests:    v1alpha1.Resources{CPU: 100e6, Memory: 128 << 20}, Limits: v1alpha1.Resources{Memory: 256 << 20},
		}})
	}
	a.Set("pods", &list)
	a.Set("statefulsets", &sets)
	a.Set("services", &services)
	a.Set(v1alpha1.PodUsages, serveUsages(usages, func(u *v1alpha1.PodUsage) (string, *v1alpha1.Usage, **v1alpha1.History) {
		return u.Namespace + "/" + u.Name, u.Usage, &u.History
	}))
}

func generateVolumes(a *API, nodes, pods int) {
	var volumes v1.PersistentVolumeList
	var claims v1.PersistentVolumeClaimList
	var usages v1alpha1.List[v1alpha1.VolumeMetrics]
	size := v1.ResourceList{v1.ResourceStorage: resource.MustParse("10Gi")}
	for i := 0; i < pods; i += 10 {
		claim, node := meta("data", i), nodeName(i%nodes)
		volumes.Items = append(volumes.Items, v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "local-" + claim.Name},
			Spec: v1.PersistentVolumeSpec{
				Capacity: size, ClaimRef: &v1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
				PersistentVolumeSource: v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: fmt.Sprint("/mnt/disks/", i)}},
				NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
					MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{node}}},
				}}}},
			},
			Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
		})
		claims.Items = append(claims.Items, v1.PersistentVolumeClaim{
			ObjectMeta: claim, Spec: v1.PersistentVolumeClaimSpec{Resources: v1.VolumeResourceRequirements{Requests: size}},
			Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
		})
		usages.Items = append(usages.Items, v1alpha1.VolumeMetrics{ObjectMeta: claim, VolumeUsage: v1alpha1.VolumeUsage{
			Timestamp: metav1.Now(), UsedBytes: new(int64(4 << 30)), AvailableBytes: new(int64(6 << 30)), Growth: &v1alpha1.Growth{},
			Mounts: []v1alpha1.Mount{{PodName: meta("app", i).Name, NodeName: node}},
		}})
	}
	a.Set("persistentvolumes", &volumes)
	a.Set("persistentvolumeclaims", &claims)
	a.Set(v1alpha1.Volumes, usages)
}

// history returns an hour that oscillates around a usage.
func history(u *v1alpha1.Usage) *v1alpha1.History {
	series := func(mean int64, swing float64) *v1alpha1.Series {
		s := &v1alpha1.Series{Mean: mean, Peak: int64(float64(mean) * (1 + swing) * 1.1)}
		for i := range 1 + int(v1alpha1.RecentWindow/v1alpha1.Step) {
			value := float64(mean) * (1 + swing*math.Sin(float64(i)/4))
			s.Means, s.Peaks = append(s.Means, new(int64(value))), append(s.Peaks, new(int64(value*1.1)))
		}
		return s
	}
	return &v1alpha1.History{
		Start: metav1.NewTime(time.Now().Add(-v1alpha1.RecentWindow).Truncate(v1alpha1.Step)),
		CPU:   series(u.CPU, 0.3), Memory: series(u.Memory, 0.05), Used: series(40<<30, 0),
	}
}
