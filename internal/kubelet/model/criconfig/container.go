package criconfig

import (
	"encoding/json"
	"slices"
	"strconv"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
)

// ContainerInput contains the inputs of a container's configuration, other than the Node.
type ContainerInput struct {
	Pod        *v1.Pod
	Container  *v1.Container
	Attempt    int32     // restart count
	ImageRef   string    // as resolved by the runtime
	ImageUser  ImageUser // the image's default user
	Env        []Var
	Mounts     []*runtimeapi.Mount
	Devices    []*runtimeapi.Device
	Allocation DeviceAllocation // added to Env, Mounts and Devices
	Users      *UserIDs         // the pod's user namespace; nil for the host's
	TargetID   string           // container whose PID namespace to join; empty to follow the pod's setting

	VolumeGroups []int64 // added to the pod's supplemental groups
}

// Container returns a container's CRI configuration. It fails if the pod's security context cannot
// be satisfied, or if the command line is too large.
func (n *Node) Container(in ContainerInput) (*runtimeapi.ContainerConfig, error) {
	pod := in.Pod
	c := in.Container
	sc, err := n.securityContext(pod, c, in.ImageUser)
	if err != nil {
		return nil, err
	}

	sc.NamespaceOptions.UsernsOptions = userNamespace(in.Users)
	for _, gid := range in.VolumeGroups {
		if !slices.Contains(sc.SupplementalGroups, gid) {
			sc.SupplementalGroups = append(sc.SupplementalGroups, gid)
		}
	}
	in.Env = slices.Concat(in.Allocation.Env, in.Env)
	in.Mounts = slices.Concat(in.Allocation.Mounts, in.Mounts)
	in.Devices = slices.Concat(in.Allocation.Devices, in.Devices)
	mapMounts(in.Mounts, in.Users)
	if in.TargetID != "" && sc.NamespaceOptions.Pid == runtimeapi.NamespaceMode_CONTAINER {
		sc.NamespaceOptions.Pid = runtimeapi.NamespaceMode_TARGET
		sc.NamespaceOptions.TargetId = in.TargetID
	}

	vars := map[string]string{}
	for _, v := range in.Env {
		vars[v.Name] = v.Value
	}
	command, err := ExpandCommand("command", c.Command, vars)
	if err != nil {
		return nil, err
	}
	args, err := ExpandCommand("args", c.Args, vars)
	if err != nil {
		return nil, err
	}

	out := &runtimeapi.ContainerConfig{
		Metadata:    &runtimeapi.ContainerMetadata{Name: c.Name, Attempt: uint32(in.Attempt)},
		Image:       &runtimeapi.ImageSpec{Image: in.ImageRef, UserSpecifiedImage: c.Image},
		Command:     command,
		Args:        args,
		WorkingDir:  c.WorkingDir,
		Labels:      containerLabels(pod, c),
		Annotations: in.Allocation.annotations(containerAnnotations(pod, c, in.Attempt)),
		Mounts:      in.Mounts,
		Devices:     in.Devices,
		CDIDevices:  in.Allocation.CDIDevices,
		LogPath:     LogPath(c.Name, in.Attempt),
		Stdin:       c.Stdin,
		StdinOnce:   c.StdinOnce,
		Tty:         c.TTY,
		StopSignal:  stopSignal(c),
		Linux: &runtimeapi.LinuxContainerConfig{
			Resources:       n.initialResources(pod, c),
			SecurityContext: sc,
		},
	}
	for _, v := range in.Env {
		out.Envs = append(out.Envs, &runtimeapi.KeyValue{Key: v.Name, Value: []byte(v.Value)})
	}
	return out, nil
}

func containerLabels(pod *v1.Pod, c *v1.Container) map[string]string {
	return map[string]string{
		runtimelabels.PodName:       pod.Name,
		runtimelabels.PodNamespace:  pod.Namespace,
		runtimelabels.PodUID:        string(pod.UID),
		runtimelabels.ContainerName: c.Name,
	}
}

// RestartsFor reports whether a container's resize policy requires a restart when the named
// resource changes.
func RestartsFor(c *v1.Container, name v1.ResourceName) bool {
	return slices.ContainsFunc(c.ResizePolicy, func(p v1.ContainerResizePolicy) bool {
		return p.ResourceName == name && p.RestartPolicy == v1.RestartContainer
	})
}

func containerAnnotations(pod *v1.Pod, c *v1.Container, attempt int32) map[string]string {
	out := map[string]string{
		runtimelabels.ContainerHash:          Hash(c),
		runtimelabels.RestartCount:           strconv.Itoa(int(attempt)),
		runtimelabels.TerminationMessagePath: c.TerminationMessagePath,
		runtimelabels.TerminationPolicy:      string(c.TerminationMessagePolicy),
	}
	if RestartsFor(c, v1.ResourceMemory) {
		out[runtimelabels.MemoryRequest] = strconv.FormatInt(c.Resources.Requests.Memory().Value(), 10)
	}
	if c.Lifecycle != nil && c.Lifecycle.PreStop != nil {
		// The hook must run even if the pod is removed while the kubelet is down.
		out[runtimelabels.PreStopHandler] = encode(c.Lifecycle.PreStop)
	}
	if len(c.Ports) > 0 {
		// That hook may refer to a port by name, and monitoring agents find their targets here.
		out[runtimelabels.ContainerPorts] = encode(c.Ports)
	}

	if g := pod.Spec.TerminationGracePeriodSeconds; g != nil {
		out[runtimelabels.PodGracePeriod] = strconv.FormatInt(*g, 10)
	}
	if g := pod.DeletionGracePeriodSeconds; g != nil {
		out[runtimelabels.PodDeletionGracePeriod] = strconv.FormatInt(*g, 10)
	}
	return out
}

// encode returns an API value as JSON.
func encode(v any) string {
	data, err := json.Marshal(v)
	if err != nil {
		return "" // unreachable: the value was decoded from JSON or protobuf
	}
	return string(data)
}
