package stats

import statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

// healthSummary is upstream's Summary plus the volume health that it included up to Kubernetes
// 1.36.
type healthSummary struct {
	Node *statsapi.NodeStats `json:"node"`
	Pods []healthPod         `json:"pods"`
}

type healthPod struct {
	*statsapi.PodStats
	Volumes []healthVolume `json:"volume,omitempty"` // shadows PodStats.VolumeStats
}

type healthVolume struct {
	*statsapi.VolumeStats
	Health *volumeHealth `json:"volumeHealthStats,omitempty"` // nil if the driver does not report health
}

type volumeHealth struct {
	Abnormal bool `json:"abnormal"`
}

// withHealth returns a collection's Summary with the volume health reported by CSI drivers.
func withHealth(collection *Collection) *healthSummary {
	s := collection.Summary
	out := &healthSummary{Node: &s.Node, Pods: make([]healthPod, len(s.Pods))}
	for i := range s.Pods {
		p := &s.Pods[i]
		volumes := make([]healthVolume, len(p.VolumeStats))
		for j := range p.VolumeStats {
			volumes[j].VolumeStats = &p.VolumeStats[j]
			if why := collection.Volumes[i][j].Abnormal; why != nil {
				volumes[j].Health = &volumeHealth{Abnormal: *why != ""}
			}
		}
		out.Pods[i] = healthPod{p, volumes}
	}
	return out
}
