// Package nodeinfo answers the other components' queries about this node.
//
// The answers come from the Node as last seen in the API. Until the API responds, they come from
// the checkpointed Node, if there is one, or else from the host. All methods are safe for concurrent use,
// and callers must not modify the results.
package nodeinfo

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// ErrNotRegistered is returned by UID until the Node exists in the API.
var ErrNotRegistered = errors.New("the node is not registered yet")

// state is the node status reporter's view of the node.
type state interface {
	// Node returns the Node as last seen in the API, or nil before registration.
	Node() *v1.Node
	// LocalNode returns the Node as the host would register it, or nil.
	LocalNode() *v1.Node
}

// Config configures an Info.
type Config struct {
	Name     string
	IPs      []netip.Addr // fixed addresses, primary first; if empty, State's are used
	State    state
	Restored func() *v1.Node // returns the checkpointed Node or nil; optional
}

// An Info provides the properties of one node.
type Info struct{ cfg Config }

// New returns an Info.
func New(cfg Config) *Info { return &Info{cfg: cfg} }

// Node returns the Node, or nil if neither the API nor the checkpoint has provided it.
func (i *Info) Node() *v1.Node {
	if node := i.cfg.State.Node(); node != nil || i.cfg.Restored == nil {
		return node
	}
	return i.cfg.Restored()
}

// described is like Node, but falls back on the host's own description. Admission does not use that, because a
// rejection is final, and the API's Node may have more labels and resources.
func (i *Info) described() *v1.Node { return cmp.Or(i.Node(), i.cfg.State.LocalNode()) }

// UID returns the Node's UID, for owner references. It ignores the checkpoint, because the Node may
// have been recreated since.
func (i *Info) UID(context.Context) (types.UID, error) {
	if node := i.cfg.State.Node(); node != nil {
		return node.UID, nil
	}
	return "", ErrNotRegistered
}

// VolumeInUse reports whether the API's Node lists a volume in status.volumesInUse. It ignores the
// checkpoint, because only the API's Node prevents a detach.
func (i *Info) VolumeInUse(name v1.UniqueVolumeName) bool {
	node := i.cfg.State.Node()
	return node != nil && slices.Contains(node.Status.VolumesInUse, name)
}

// VolumeAttached reports whether the API's Node lists a volume in status.volumesAttached.
func (i *Info) VolumeAttached(name v1.UniqueVolumeName) bool {
	node := i.cfg.State.Node()
	return node != nil && slices.ContainsFunc(node.Status.VolumesAttached, func(v v1.AttachedVolume) bool { return v.Name == name })
}

// Reference returns the Node's reference for events. The UID is the node's name, which is known before
// registration, and which kubectl searches for too.
func (i *Info) Reference() *v1.ObjectReference {
	return &v1.ObjectReference{Kind: "Node", APIVersion: "v1", Name: i.cfg.Name, UID: types.UID(i.cfg.Name)}
}

// Allocatable returns the node's allocatable resources, or nil if they are unknown.
func (i *Info) Allocatable() v1.ResourceList {
	if node := i.described(); node != nil {
		return node.Status.Allocatable
	}
	return nil
}

// Labels returns the node's labels, or nil if they are unknown.
func (i *Info) Labels() map[string]string {
	if node := i.Node(); node != nil {
		return node.Labels
	}
	return nil
}

// HostIPs returns the node addresses that pods see, primary first. It is empty until they are known.
func (i *Info) HostIPs() []string {
	if len(i.cfg.IPs) == 0 {
		return i.reportedIPs()
	}
	ips := make([]string, 0, len(i.cfg.IPs))
	for _, ip := range i.cfg.IPs {
		ips = append(ips, ip.String())
	}
	return ips
}

// reportedIPs returns the addresses of the API's Node. Until that has some, those that the host has now come
// before those of the checkpoint.
func (i *Info) reportedIPs() []string {
	for _, source := range []func() *v1.Node{i.cfg.State.Node, i.cfg.State.LocalNode, i.Node} {
		if node := source(); node != nil {
			if ips := hostIPs(node.Status.Addresses); ips != nil {
				return ips
			}
		}
	}
	return nil
}

// hostIPs returns the node addresses that pods see: the first reported one, and the first of the
// other family, if any. Internal addresses take precedence over external ones.
func hostIPs(reported []v1.NodeAddress) []string {
	var all []netip.Addr
	for _, kind := range []v1.NodeAddressType{v1.NodeInternalIP, v1.NodeExternalIP} {
		for _, address := range reported {
			if ip, err := netip.ParseAddr(address.Address); err == nil && address.Type == kind {
				all = append(all, ip)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	ips := []string{all[0].String()}
	if i := slices.IndexFunc(all, func(ip netip.Addr) bool { return ip.Is4() != all[0].Is4() }); i >= 0 {
		ips = append(ips, all[i].String())
	}
	return ips
}

// HostIP returns the node's primary address, or "" until it is known.
func (i *Info) HostIP() string {
	if ips := i.HostIPs(); len(ips) > 0 {
		return ips[0]
	}
	return ""
}

// CRINode returns a copy of base with the node's name, addresses, resources and runtime features.
func (i *Info) CRINode(base criconfig.Node) *criconfig.Node {
	base.Name = i.cfg.Name
	base.IPs = i.HostIPs()
	if node := i.described(); node != nil {
		base.Allocatable = node.Status.Allocatable
		base.MemoryCapacity = node.Status.Capacity.Memory().Value()
		if swap := node.Status.NodeInfo.Swap; swap != nil && swap.Capacity != nil {
			base.SwapCapacity = *swap.Capacity
		}
		base.Handlers = node.Status.RuntimeHandlers
		base.RuntimeVersion = node.Status.NodeInfo.ContainerRuntimeVersion
	}
	return &base
}

// ObjectTTL returns how long ConfigMaps and Secrets that are not watched may be cached: a minute,
// or longer if the TTL controller of a large cluster requests that in the Node's annotation.
func (i *Info) ObjectTTL() time.Duration {
	var annotation string
	if node := i.Node(); node != nil {
		annotation = node.Annotations[v1.ObjectTTLAnnotationKey]
	}
	return parseTTL(annotation)
}

// parseTTL converts the annotation's seconds to a duration of at least a minute.
func parseTTL(annotation string) time.Duration {
	seconds, err := strconv.ParseUint(annotation, 10, 31)
	if err != nil {
		return time.Minute // absent or malformed
	}
	return max(time.Minute, time.Duration(seconds)*time.Second)
}
