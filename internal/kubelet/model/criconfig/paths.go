package criconfig

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// PodDir returns a pod's directory under the kubelet's root directory.
func PodDir(root string, uid types.UID) string {
	return filepath.Join(root, "pods", string(uid))
}

// ContainerDir returns the directory of a container's termination message files.
func ContainerDir(root string, uid types.UID, container string) string {
	return filepath.Join(PodDir(root, uid), "containers", container)
}

// HostsPath returns the host path of a pod's /etc/hosts.
func HostsPath(root string, uid types.UID) string {
	return filepath.Join(PodDir(root, uid), "etc-hosts")
}

// LogDir returns a pod's directory under logs, the pod logs directory. The name follows the
// upstream kubelet.
func LogDir(logs, namespace, name string, uid types.UID) string {
	return filepath.Join(logs, fmt.Sprintf("%s_%s_%s", namespace, name, uid))
}

// LogPath returns a container's log file, relative to the pod's log directory.
func LogPath(container string, attempt int32) string {
	return filepath.Join(container, strconv.Itoa(int(attempt))+".log")
}

// IsPathElement reports whether name, such as a pod UID, is a single path element.
func IsPathElement(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.ContainsAny(name, "/\x00")
}
