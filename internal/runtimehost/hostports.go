package runtimehost

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// An attachment is the record of a sandbox's network that libcni, containerd's CNI library, writes to
// cniCache. It exists from the end of CNI ADD to the end of DEL.
type attachment struct {
	NetNS          string
	CapabilityArgs json.RawMessage
	Result         json.RawMessage
}

// readAttachment returns the attachment of a sandbox, and the addresses and host ports in it. If the
// record is missing or being written, the returned Sandbox has only its ID.
func (c Config) readAttachment(id string) (attachment, podnet.Sandbox) {
	var a attachment
	data, _ := os.ReadFile(c.attachmentFile(id))
	var args struct {
		PortMappings []struct {
			HostPort         int32
			Protocol, HostIP string
		}
	}
	var result struct {
		IPs []struct{ Address netip.Prefix }
	}
	s := podnet.Sandbox{ID: id}
	if json.Unmarshal(data, &a) != nil {
		return a, s
	}

	if json.Unmarshal(a.CapabilityArgs, &args) != nil {
		return a, s
	}
	if json.Unmarshal(a.Result, &result) != nil {
		return a, s
	}

	for _, ip := range result.IPs {
		s.Addresses = append(s.Addresses, ip.Address.Addr())
	}
	for _, m := range args.PortMappings {
		protocol := runtimeapi.Protocol(runtimeapi.Protocol_value[strings.ToUpper(m.Protocol)])
		s.Ports = append(s.Ports, &runtimeapi.PortMapping{Protocol: protocol, HostPort: m.HostPort, HostIp: m.HostIP})
	}
	return a, s
}

// PortOf returns the name of a sandbox's port of the bridge, or "" if it has none. The name comes from the
// attachment, because a container with NET_ADMIN controls the interfaces in its own namespace.
func (h *Host) PortOf(sandboxID string) string {
	a, _ := h.cfg.readAttachment(sandboxID)
	var result struct {
		Interfaces []struct{ Name, Sandbox string }
	}
	_ = json.Unmarshal(a.Result, &result) // A sandbox without an attachment has no interfaces.
	for _, i := range result.Interfaces {
		if onHost := i.Sandbox == ""; onHost && i.Name != h.cfg.Bridge {
			return i.Name
		}
	}
	return ""
}

// readSandboxes returns the sandboxes with the given IDs. A sandbox that is known to have no host ports is
// not read again, and has only its ID: its ports cannot change, and each pod's start triggers an audit.
func (r *networkReconciler) readSandboxes(ids []string, read func(id string) podnet.Sandbox) []podnet.Sandbox {
	sandboxes := make([]podnet.Sandbox, len(ids))
	portless := map[string]bool{}
	for i, id := range ids {
		if r.portless[id] {
			sandboxes[i] = podnet.Sandbox{ID: id}
			portless[id] = true
			continue
		}
		sandboxes[i] = read(id)
		isComplete := len(sandboxes[i].Addresses) > 0
		portless[id] = isComplete && len(sandboxes[i].Ports) == 0
	}
	r.portless = portless
	return sandboxes
}

// restoreHostPorts runs the portmap plugin again for running pods that have lost their rules.
// pending is set if a pod is starting or stopping, so that the check must be repeated.
func (r *networkReconciler) restoreHostPorts(ctx context.Context) (pending bool, err error) {
	attachments := map[string]attachment{}
	// The address leases list every sandbox that may have port mappings: a lease is created before the
	// mappings and removed after them. incomplete are the IDs of the sandboxes that lack rules.
	incomplete, err := r.net.AuditHostPorts(ctx, func() ([]podnet.Sandbox, error) {
		ids, err := r.cfg.leasedSandboxes()
		return r.readSandboxes(ids, func(id string) (s podnet.Sandbox) {
			attachments[id], s = r.cfg.readAttachment(id)
			if attachments[id].NetNS == "" {
				pending = true
			}
			return s
		}), err
	})
	if err != nil || len(incomplete) == 0 {
		return pending, err
	}

	empty, err := r.cfg.emptyNamespaces()
	if err != nil {
		return true, err
	}

	var errs []error
	for _, id := range incomplete {
		a := attachments[id]
		// A sandbox without a network namespace or without processes may be stopping: containerd kills a
		// sandbox's processes before it removes the mappings.
		if _, err := os.Stat(a.NetNS); err != nil || slices.Contains(empty, a.NetNS) {
			pending = true
			continue
		}
		plugin := r.cfg.portmap()
		plugin["runtimeConfig"] = a.CapabilityArgs
		plugin["prevResult"] = a.Result
		if err := r.cfg.runPlugin(ctx, "ADD", plugin, id, a.NetNS); err != nil {
			errs = append(errs, fmt.Errorf("sandbox %.12s: %w", id, err))
			continue
		}
		r.cfg.Log.Warn("restored the host ports of a sandbox after another process removed them", "object", id)
	}
	return pending, errors.Join(errs...)
}
