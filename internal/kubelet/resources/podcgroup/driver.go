package podcgroup

import (
	"path"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A Driver says who makes cgroups on a node, and so what they are called. The
// kubelet and the runtime must agree on it. The zero value is upstream's cgroupfs
// driver beside containerd.
type Driver struct {
	// Systemd is upstream's systemd driver: pods are slices, containers scopes.
	Systemd bool
	// Runtime is the runtime's name as CRI's Version call has it.
	Runtime string
}

const sliceSuffix = ".slice"

// below returns the path of the group called name below parent. A slice spells out
// its ancestors with dashes between them (systemd.slice(5)), so a dash in a name
// becomes an underscore, as upstream has it.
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

// podOf returns the pod whose group has that last element in its path, if any.
func (d Driver) podOf(name string) (types.UID, bool) {
	if d.Systemd {
		slice, ok := strings.CutSuffix(name, sliceSuffix)
		if !ok {
			return "", false
		}
		name = strings.ReplaceAll(slice[strings.LastIndex(slice, "-")+1:], "_", "-")
	}
	uid, ok := strings.CutPrefix(name, podPrefix)
	return types.UID(uid), ok && validUID(types.UID(uid)) == nil
}

// container returns what the runtime calls the group of a container or sandbox.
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

// A layout is the paths of the groups that all pods share, by one driver.
type layout struct {
	Driver
	parent, pods, burstable, bestEffort string
}

// newLayout returns the layout below parent, a path in the cgroupfs driver's form.
func newLayout(d Driver, parent string) *layout {
	l := &layout{Driver: d, parent: "/"}
	for name := range strings.FieldsFuncSeq(parent, func(r rune) bool { return r == '/' }) {
		l.parent = d.below(l.parent, name)
	}
	l.pods = d.below(l.parent, podsGroup)
	l.burstable, l.bestEffort = d.below(l.pods, burstableGroup), d.below(l.pods, bestEffortGroup)
	return l
}

// classes returns the groups that have pods directly below them, parents first.
func (l *layout) classes() []string { return []string{l.pods, l.burstable, l.bestEffort} }

// pod returns the group of a pod of a class.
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

// candidates returns where a pod's group may be if its class is not known.
func (l *layout) candidates(uid types.UID) []string {
	return []string{l.pod(v1.PodQOSGuaranteed, uid), l.pod(v1.PodQOSBurstable, uid), l.pod(v1.PodQOSBestEffort, uid)}
}
