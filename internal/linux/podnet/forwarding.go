package podnet

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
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

// restoreForwarding disables forwarding if Holdfast enabled it. If another bridge exists it returns
// a note instead: Docker and hypervisors enable forwarding only at startup, and would be cut off.
func (n Net) restoreForwarding() (note string, err error) {
	owned, err := n.marked(forwardingWasOff)
	if err != nil || !owned {
		return "", errors.Join(err, n.removeSharedDir())
	}
	bridge, err := otherBridge(n.Bridge)
	if err != nil {
		return "", err
	}
	if bridge != "" {
		note = fmt.Sprintf("IP forwarding stays on: bridge %s may need it (turn off: sysctl net.ipv4.ip_forward=0)", bridge)
	} else if err := os.WriteFile(forwardingFile, []byte("0"), 0o644); err != nil {
		return "", err
	}
	return note, errors.Join(n.unmark(forwardingWasOff), n.removeSharedDir())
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

// otherBridge returns the name of any bridge other than except, or "".
func otherBridge(owned string) (string, error) {
	links, err := interfaces()
	if err != nil {
		return "", err
	}
	for _, l := range links {
		if l.Type() == "bridge" && l.Attrs().Name != owned {
			return l.Attrs().Name, nil
		}
	}
	return "", nil
}
