package criconfig

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// An EnvIndex has the values of a container's variables, by name. All mounts of the container share one.
type EnvIndex map[string]string

// IndexEnv indexes an environment. Of several variables with the same name, the first counts.
func IndexEnv(env []Var) EnvIndex {
	index := make(EnvIndex, len(env))
	for _, v := range slices.Backward(env) {
		index[v.Name] = v.Value
	}
	return index
}

// SubPath returns a mount's path within its volume, with subPathExpr expanded; "" means the whole
// volume. It fails if the path is absolute or escapes the volume, or if a variable has no value: the
// container would get a parent directory, with the data of other pods.
func SubPath(m *v1.VolumeMount, env EnvIndex) (string, error) {
	if m.SubPathExpr == "" {
		return m.SubPath, checkSubPath(m.SubPath)
	}
	sub, undefined, empty, err := expandSubPath(m, env)
	if err != nil {
		return "", err
	}
	if missing := slices.Concat(undefined, empty); len(missing) > 0 {
		slices.Sort(missing)
		return "", fmt.Errorf("missing value for %s", strings.Join(slices.Compact(missing), ", ")) // upstream's message
	}
	return sub, checkSubPath(sub)
}

// expandSubPath expands a mount's subPathExpr. It also returns the names of the variables that contribute nothing.
func expandSubPath(m *v1.VolumeMount, env EnvIndex) (sub string, undefined, empty []string, err error) {
	if m.SubPathExpr == "" {
		return "", nil, nil, nil
	}
	sub, fits := expand(m.SubPathExpr, func(name string) (string, bool) {
		value, defined := env[name]
		switch {
		case !defined:
			undefined = append(undefined, name)
		case value == "":
			empty = append(empty, name)
		}
		return value, true
	}, maxSubPathBytes)
	if !fits {
		return "", nil, nil, fmt.Errorf("subPathExpr of volume %s: the expanded path exceeds the limit of %d bytes", m.Name, maxSubPathBytes)
	}
	return sub, undefined, empty, nil
}

// EmptyVariable describes the first variable in a mount's subPathExpr that is defined but empty, or returns "".
func EmptyVariable(m *v1.VolumeMount, env EnvIndex) string {
	_, _, empty, err := expandSubPath(m, env)
	if err != nil || len(empty) == 0 {
		return ""
	}
	return fmt.Sprintf("variable %s is empty in the subPathExpr of volume %s at %s", empty[0], m.Name, m.MountPath)
}

func checkSubPath(sub string) error {
	if filepath.IsAbs(sub) {
		return fmt.Errorf("error SubPath `%s` must not be an absolute path", sub)
	}
	if slices.Contains(strings.Split(filepath.ToSlash(sub), "/"), "..") {
		return fmt.Errorf("unable to provision SubPath `%s`: must not contain '..'", sub)
	}
	return nil
}

// RecursiveReadOnly reports whether a read-only mount also applies to its submounts. supported is
// whether the runtime implements that. An error means that the pod's request cannot be satisfied;
// its message is upstream's.
func RecursiveReadOnly(m *v1.VolumeMount, supported bool) (bool, error) {
	if m.RecursiveReadOnly == nil || *m.RecursiveReadOnly == v1.RecursiveReadOnlyDisabled {
		return false, nil
	}
	const prefix = "volume %q requested recursive read-only mode, but it is not "
	switch {
	case !m.ReadOnly:
		return false, fmt.Errorf(prefix+"read-only", m.Name)
	case m.MountPropagation != nil && *m.MountPropagation != v1.MountPropagationNone:
		return false, fmt.Errorf(prefix+"compatible with propagation %q", m.Name, *m.MountPropagation)
	case *m.RecursiveReadOnly == v1.RecursiveReadOnlyIfPossible:
		return supported, nil
	case *m.RecursiveReadOnly != v1.RecursiveReadOnlyEnabled:
		return false, fmt.Errorf("unknown recursive read-only mode %q", *m.RecursiveReadOnly)
	case !supported:
		return false, fmt.Errorf(prefix+"supported by the runtime", m.Name)
	}
	return true, nil
}

// ContainerPath returns the absolute form of a path in a container, which the API allows to be relative to the root.
func ContainerPath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return "/" + path
}

// VolumeMount returns the CRI mount for a volume at hostPath. If recursive is set, submounts are
// read-only too.
func VolumeMount(pod *v1.Pod, m *v1.VolumeMount, hostPath string, recursive bool) *runtimeapi.Mount {
	out := &runtimeapi.Mount{
		ContainerPath: ContainerPath(m.MountPath),
		HostPath:      hostPath,
		Readonly:      m.ReadOnly,
		Propagation:   propagation(m.MountPropagation),

		RecursiveReadOnly: recursive,
	}
	if i := slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == m.Name }); i >= 0 {
		v := &pod.Spec.Volumes[i]
		out.Readonly = out.Readonly || readOnly(v)
		// Volumes private to the pod get its SELinux label. The volume manager decides for other volumes.
		out.SelinuxRelabel = kubeletWritten(v) || v.EmptyDir != nil
	}
	return out
}

// VolumeDevice returns the CRI device for a block volume. hostPath may be a symlink to the device.
func VolumeDevice(pod *v1.Pod, d *v1.VolumeDevice, hostPath string, isReadOnly bool) *runtimeapi.Device {
	out := &runtimeapi.Device{ContainerPath: d.DevicePath, HostPath: hostPath, Permissions: "mrw"} // as upstream
	if isReadOnly || slices.ContainsFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == d.Name && readOnly(&v) }) {
		out.Permissions = "r"
	}
	return out
}

// readOnly reports whether a volume is read-only regardless of its mounts.
func readOnly(v *v1.Volume) bool {
	readOnlyNFS := v.NFS != nil && v.NFS.ReadOnly
	readOnlyClaim := v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
	return kubeletWritten(v) || v.Image != nil || readOnlyNFS || readOnlyClaim
}

// kubeletWritten reports whether the kubelet writes a volume's content.
func kubeletWritten(v *v1.Volume) bool {
	return v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
}

func propagation(mode *v1.MountPropagationMode) runtimeapi.MountPropagation {
	if mode == nil {
		return runtimeapi.MountPropagation_PROPAGATION_PRIVATE
	}
	switch *mode {
	case v1.MountPropagationHostToContainer:
		return runtimeapi.MountPropagation_PROPAGATION_HOST_TO_CONTAINER
	case v1.MountPropagationBidirectional:
		return runtimeapi.MountPropagation_PROPAGATION_BIDIRECTIONAL
	default:
		return runtimeapi.MountPropagation_PROPAGATION_PRIVATE
	}
}

// HostsMount returns the mount of the managed hosts file at path.
func HostsMount(path string) *runtimeapi.Mount {
	return &runtimeapi.Mount{ContainerPath: "/etc/hosts", HostPath: path, SelinuxRelabel: true}
}

// TerminationMount returns the mount of a termination message file.
func TerminationMount(c *v1.Container, path string) *runtimeapi.Mount {
	return &runtimeapi.Mount{ContainerPath: ContainerPath(c.TerminationMessagePath), HostPath: path, SelinuxRelabel: true}
}
