package portregistry

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// listenerConflicts returns a conflict for each request that would take the clients of a process. A holder has no
// such conflict, unless it has borrowed the port. Nor has a pod on the host network, whose socket the kernel rejects.
func listenerConflicts(holds []Hold, requests []hostport.Request) ([]hostport.Conflict, error) {
	var all []hostport.Conflict
	for _, r := range requests {
		if own, isHolder := find(holds, r); (isHolder && !own.Borrowed) || r.HostNetwork {
			continue
		}
		l, found, err := findListener(r.Port)
		if err != nil {
			return nil, fmt.Errorf("list the host's sockets: %w", err)
		}
		if found {
			all = append(all, hostport.Conflict{Request: r, Process: l.Process()})
		}
	}
	return all, nil
}

// findListener returns a socket that listens on a port. A socket on a single address counts against a wildcard
// only if other hosts use that address: systemd-resolved on 127.0.0.53 must not block a name server.
func findListener(port hostport.Port) (l podnet.Listener, found bool, err error) {
	listeners, err := podnet.Listeners(strings.ToLower(string(port.Protocol)), port.Addr.Is6())
	if err != nil {
		return l, false, err
	}
	for _, l := range listeners {
		if int32(l.Port) != port.Number {
			continue
		}
		if !l.Addr.IsValid() || l.Addr == port.Addr {
			return l, true, nil
		}
		if !port.IsWildcard() {
			continue
		}
		_, published, err := podnet.HostAddresses(port.Addr.Is6())
		if err != nil || slices.Contains(published, l.Addr) {
			return l, err == nil, err
		}
	}
	return l, false, nil
}

// sharesPort reports whether the holder of a port leaves it to a request for a further address of the host.
func sharesPort(r hostport.Request, h Hold) bool {
	if !r.MayShare(h.Request) {
		return false
	}
	_, published, _ := podnet.HostAddresses(r.Addr.Is6()) // After an error, the Service proxy decides alone.
	return slices.Index(published, r.Addr) != 0
}
