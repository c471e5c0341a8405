package clusterexport

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// convertPod removes what admission and the scheduler added to a pod. A static pod becomes an ordinary
// pod, because a static pod in a cluster can use no claim, Secret or ConfigMap.
func (p *planner) convertPod(original *object, pod *corev1.Pod) {
	spec := &pod.Spec
	spec.NodeName = ""
	spec.EphemeralContainers = nil
	spec.Priority = nil
	spec.PreemptionPolicy = nil
	spec.Overhead = nil
	removeTokenVolume(spec)
	if runsOnce(original) {
		p.note(topicUnfinishedPod, original, "")
	}
	if !staticpod.IsMirror(pod) {
		return
	}

	// The pod gets the name that it has in its manifest, so that applying the manifest starts no second copy.
	nodeSuffix := staticpod.Name("", p.source.Config.NodeName)
	name := strings.TrimSuffix(pod.Name, nodeSuffix)
	if p.find(kindPod, pod.Namespace, name) == nil {
		pod.Name = name
	}
	if spec.ServiceAccountName == "" { // The static pod had no token.
		spec.AutomountServiceAccountToken = new(false)
	}
	p.pin(spec)
	p.note(topicStaticPod, original, "becomes "+pod.Name)
	if after := pod.Annotations[startorder.Annotation]; after != "" {
		p.note(topicStartOrder, original, "after "+after)
	}
}

// removeTokenVolume removes the volume with the service account's token, which admission has added, and
// its mounts.
func removeTokenVolume(spec *corev1.PodSpec) {
	i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && strings.HasPrefix(v.Name, "kube-api-access-")
	})
	if i < 0 {
		return
	}
	name := spec.Volumes[i].Name
	spec.Volumes = slices.Delete(spec.Volumes, i, i+1)
	for _, c := range containers(spec) {
		c.VolumeMounts = slices.DeleteFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == name })
	}
}

func containers(spec *corev1.PodSpec) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// convertPodSpec substitutes the node's new name, and pins a pod that uses the host's files to this host.
func (p *planner) convertPodSpec(original *object, spec *corev1.PodSpec) {
	spec.NodeName = p.rename(spec.NodeName)
	if name, ok := spec.NodeSelector[corev1.LabelHostname]; ok {
		spec.NodeSelector[corev1.LabelHostname] = p.rename(name)
	}
	if spec.Affinity != nil && spec.Affinity.NodeAffinity != nil {
		affinity := spec.Affinity.NodeAffinity
		p.renameInSelector(affinity.RequiredDuringSchedulingIgnoredDuringExecution)
		for _, preferred := range affinity.PreferredDuringSchedulingIgnoredDuringExecution {
			p.renameInTerm(preferred.Preference)
		}
	}

	var paths []string
	for _, v := range spec.Volumes {
		if v.HostPath != nil {
			paths = append(paths, v.HostPath.Path)
		}
	}
	if len(paths) > 0 && kindOf(original) != kindDaemonSet {
		p.pin(spec)
		p.note(topicHostPath, original, strings.Join(paths, ", "))
	}
	for _, c := range containers(spec) {
		if c.Image == runtimehost.DemoImage || c.Image+":latest" == runtimehost.DemoImage {
			p.usesDemo = true
		}
	}
}

// pin gives a pod a nodeSelector for this host, unless the pod already selects a host by name.
func (p *planner) pin(spec *corev1.PodSpec) {
	if spec.NodeSelector == nil {
		spec.NodeSelector = map[string]string{}
	}
	if spec.NodeSelector[corev1.LabelHostname] == "" {
		spec.NodeSelector[corev1.LabelHostname] = p.NodeName
		p.pinned = true
	}
}

// rename returns the node's name in the cluster for its present name, and any other name unchanged.
func (p *planner) rename(name string) string {
	if name != p.source.Config.NodeName {
		return name
	}
	p.pinned = true
	return p.NodeName
}

// renameInSelector substitutes the node's new name in a selector, which may be nil.
func (p *planner) renameInSelector(selector *corev1.NodeSelector) {
	if selector == nil {
		return
	}
	for _, term := range selector.NodeSelectorTerms {
		p.renameInTerm(term)
	}
}

// renameInTerm substitutes the node's new name in a term. It also covers the topology keys of CSI drivers
// for local storage, such as topology.hostpath.csi/node.
func (p *planner) renameInTerm(term corev1.NodeSelectorTerm) {
	for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
		isNodeName := r.Key == corev1.LabelHostname || r.Key == metav1.ObjectNameField
		isTopologyKey := strings.HasSuffix(r.Key, "/node") || strings.HasSuffix(r.Key, "/nodename")
		if !isNodeName && !isTopologyKey {
			continue
		}
		for i, name := range r.Values {
			r.Values[i] = p.rename(name)
		}
	}
}

// hasDuplicateKeys reports whether a list has two items with the same key, such as a variable that
// is set twice. The API accepts that, except from server-side apply.
func hasDuplicateKeys(spec *corev1.PodSpec) bool {
	for _, c := range containers(spec) {
		if hasDuplicate(c.Env, func(e corev1.EnvVar) any { return e.Name }) ||
			hasDuplicate(c.Ports, func(p corev1.ContainerPort) any { return [2]any{p.ContainerPort, p.Protocol} }) {
			return true
		}
	}
	return hasDuplicate(spec.ImagePullSecrets, func(s corev1.LocalObjectReference) any { return s.Name }) ||
		hasDuplicate(spec.HostAliases, func(a corev1.HostAlias) any { return a.IP })
}

func hasDuplicate[T any](list []T, key func(T) any) bool {
	keys := sets.New[any]()
	for _, item := range list {
		keys.Insert(key(item))
	}
	return keys.Len() < len(list)
}
