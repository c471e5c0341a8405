package criconfig

import (
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// UserIDs is the range of host user and group IDs to which a pod's IDs are mapped, starting at the
// pod's ID 0.
type UserIDs struct {
	First, Count uint32
}

// UsesUserNamespace reports whether a pod runs in its own user namespace.
func UsesUserNamespace(pod *v1.Pod) bool { return pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers }

// CheckUserNamespace returns upstream's error if the runtime handler does not support user
// namespaces.
func (n *Node) CheckUserNamespace(handler string) error {
	switch {
	case n.supportsUserNamespaces(handler):
		return nil
	case handler != "":
		return fmt.Errorf("can't set `spec.hostUsers: false`, RuntimeClass handler %q does not support user namespaces", handler)
	}
	return errors.New("can't set `spec.hostUsers: false`, runtime does not support user namespaces")
}

// userNamespace returns the CRI user namespace for ids, or nil for the host's.
func userNamespace(ids *UserIDs) *runtimeapi.UserNamespace {
	if ids == nil {
		return nil
	}
	return &runtimeapi.UserNamespace{Mode: runtimeapi.NamespaceMode_POD, Uids: idMappings(ids), Gids: idMappings(ids)}
}

func idMappings(ids *UserIDs) []*runtimeapi.IDMapping {
	return []*runtimeapi.IDMapping{{HostId: ids.First, ContainerId: 0, Length: ids.Count}}
}

// mapMounts makes the mounts ID-mapped, so that the pod sees the same file owners as the host:
// root's files belong to root.
func mapMounts(mounts []*runtimeapi.Mount, ids *UserIDs) {
	if ids == nil {
		return
	}
	for _, m := range mounts {
		m.UidMappings = idMappings(ids)
		m.GidMappings = idMappings(ids)
	}
}
