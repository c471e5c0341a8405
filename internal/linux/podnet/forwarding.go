package podnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
)

// forwardingFile is the sysctl that enables IPv4 forwarding.
const forwardingFile = "/proc/sys/net/ipv4/ip_forward"

func (n Net) ensureForwarding() (changed bool, err error) {
	data, err := os.ReadFile(forwardingFile)
	if err != nil {
		return false, err
	}
	if strings.TrimSpace(string(data)) != "0" {
		return false, nil
	}
	// Write the marker first, so that a crash cannot lose the original value.
	if err := n.mark(forwardingWasOff, nil); err != nil {
		return false, err
	}
	return true, os.WriteFile(forwardingFile, []byte("1"), 0o644)
}

// restoreForwarding disables forwarding if Holdfast enabled it. If other software may need forwarding,
// it is left enabled, and note says so.
func (n Net) restoreForwarding(ctx context.Context) (note string, err error) {
	wasOff, err := n.marked(forwardingWasOff)
	if err != nil {
		return "", err
	}
	if !wasOff {
		return "", n.removeSharedDir()
	}

	user, err := n.otherForwardingUser(ctx)
	if err != nil {
		return "", err
	}
	if user != "" {
		note = fmt.Sprintf("IP forwarding stays on: %s may need it (turn off: sysctl net.ipv4.ip_forward=0)", user)
	} else if err := os.WriteFile(forwardingFile, []byte("0"), 0o644); err != nil {
		return "", err
	}
	if err := n.unmark(forwardingWasOff); err != nil {
		return note, err
	}
	return note, n.removeSharedDir()
}

// removeSharedDir removes the marker directory if it is empty.
func (n Net) removeSharedDir() error {
	dir := filepath.Dir(n.marker(forwardingWasOff))
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil || len(entries) > 0 {
		return err
	}
	return os.Remove(dir)
}

// otherForwardingUser names something else that may need forwarding, or returns "". Docker, hypervisors
// and a cluster's network plugin enable it only at startup, and would be cut off.
func (n Net) otherForwardingUser(ctx context.Context) (string, error) {
	links, err := interfaces()
	if err != nil {
		return "", err
	}
	for _, l := range links {
		if l.Type() == "bridge" && l.Attrs().Name != n.Bridge {
			return "bridge " + l.Attrs().Name, nil
		}
	}
	// Many network plugins have no bridge, but a cluster's kubelet creates this chain.
	filter, err := iptables.IPv4.List(ctx, "filter")
	if err != nil || !slices.Contains(filter.Chains, "KUBE-FIREWALL") {
		return "", err
	}
	return "a cluster's kubelet", nil
}
