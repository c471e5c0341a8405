package podcgroup

import (
	"path"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Driver identifies the node's cgroup driver, which determines cgroup names. The kubelet and the
// runtime must agree on it. The zero value is the cgroupfs driver with containerd.
type Driver struct {
	// Systemd selects the systemd driver: pods are slices and containers are scopes.
	Systemd bool
	// Runtime is the runtime name from CRI's Version call.
	Runtime string
}

const sliceSuffix = ".slice"

// below returns the path of the child cgroup name of parent. A slice's name includes its ancestors,
// separated by dashes (see systemd.slice(5)), so a dash in name becomes an underscore, as upstream.
func (d Driver) below(parent, name string) string {
	if !d.Systemd {
		return path.Join(parent, name)
	}
	name = strings.ReplaceAll(name, "-", "_") + sliceSuffix
	if parent != "/" {
		name = strings.TrimSuffix(path.Base(parent), sliceSuffix) + "-" + name
	}
	return path.Join(parent, name)
}

// podOf returns the pod UID in a cgroup's base name, if there is one.
func (d Driver) podOf(name string) (types.UID, bool) {
	if d.Systemd {
		slice, ok := strings.CutSuffix(name, sliceSuffix)
		if !ok {
			return "", false
		}
		// Undo what below did: drop the names of the ancestors and restore the dashes.
		name = slice[strings.LastIndex(slice, "-")+1:]
		name = strings.ReplaceAll(name, "_", "-")
	}
	uid, ok := strings.CutPrefix(name, podPrefix)
	return types.UID(uid), ok && validUID(types.UID(uid)) == nil
}

// container returns the runtime's cgroup name for a container or sandbox.
func (d Driver) container(id string) string {
	switch {
	case d.Runtime == "cri-o" && d.Systemd:
		return "crio-" + id + ".scope"
	case d.Runtime == "cri-o":
		return "crio-" + id
	case d.Runtime == "containerd" && d.Systemd:
		return "cri-containerd-" + id + ".scope"
	case d.Systemd:
		return d.Runtime + "-" + id + ".scope"
	default:
		return id
	}
}

// A layout contains the paths of the cgroups that all pods share, for one driver.
type layout struct {
	Driver
	parent                string // Config.Parent in the driver's form
	pods                  string // kubepods, which contains all pods
	burstable, bestEffort string // the cgroups of those QoS classes
}

// newLayout returns the layout below parent, a path in cgroupfs form.
func newLayout(d Driver, parent string) *layout {
	l := &layout{Driver: d, parent: "/"}
	for name := range strings.FieldsFuncSeq(parent, func(r rune) bool { return r == '/' }) {
		l.parent = d.below(l.parent, name)
	}
	l.pods = d.below(l.parent, podsGroup)
	l.burstable = d.below(l.pods, burstableGroup)
	l.bestEffort = d.below(l.pods, bestEffortGroup)
	return l
}

// classes returns the cgroups that directly contain pods, parents first.
func (l *layout) classes() []string { return []string{l.pods, l.burstable, l.bestEffort} }

// pod returns the cgroup of a pod in a QoS class.
func (l *layout) pod(class v1.PodQOSClass, uid types.UID) string {
	parent := l.pods
	switch class {
	case v1.PodQOSBurstable:
		parent = l.burstable
	case v1.PodQOSBestEffort:
		parent = l.bestEffort
	default:
	}
	return l.below(parent, podPrefix+string(uid))
}

// candidates returns a pod's cgroup path in each QoS class.
func (l *layout) candidates(uid types.UID) []string {
	return []string{l.pod(v1.PodQOSGuaranteed, uid), l.pod(v1.PodQOSBurstable, uid), l.pod(v1.PodQOSBestEffort, uid)}
}
