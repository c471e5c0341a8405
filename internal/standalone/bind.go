package standalone

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// listenOnExtraAddresses listens on the node's own address, for pods, and on the configured bind
// addresses.
func (n *node) listenOnExtraAddresses(ctx context.Context) error {
	addresses, wildcard := n.cfg.BindAddresses()
	if !wildcard.IsValid() && !slices.Contains(addresses, n.address) {
		addresses = append(addresses, n.address)
	}
	for _, address := range addresses {
		if address == netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
			continue // no network: the loopback listener exists already
		}
		l, err := listen(ctx, address, n.api.Port())
		if err != nil {
			err = fmt.Errorf("serve the API on %s: %w (choose another port with --api-port, or another --bind-address)", address, err)
			return errors.Join(err, closeAll(n.apiListeners))
		}
		n.apiListeners = append(n.apiListeners, l)
	}
	return nil
}

func closeAll(listeners []net.Listener) error {
	var errs []error
	for _, l := range listeners {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// logExternalAccess reports the addresses on which the API is exposed to other hosts, and those
// that are not available yet.
func (n *node) logExternalAccess() {
	addresses, wildcard := n.cfg.BindAddresses()
	have := n.hostAddresses()
	if wildcard.IsValid() {
		addresses, have = append(addresses, wildcard), append(have, wildcard.String())
	}
	for _, address := range addresses {
		if address.IsLoopback() || !slices.Contains(have, address.String()) {
			continue
		}
		at := netip.AddrPortFrom(address, uint16(n.api.Port())).String()
		n.cfg.Progress("the Kubernetes API is reachable from other hosts at " + at + "; clients need credentials")
		n.log.Warn("API is reachable from other hosts", "address", at)
	}
	for _, f := range n.bindProblems() {
		n.cfg.Progress(f.Field + ": " + f.Message + " (" + f.Hint + ")")
		n.log.Warn("API is not reachable at a bind address", "address", f.Field, "detail", f.Message)
	}
}

// bindProblems reports bind addresses that no interface has. A slow network may assign them later;
// the API is then reachable there at once.
func (n *node) bindProblems() []control.Problem {
	addresses, _ := n.cfg.BindAddresses()
	if len(addresses) == 0 {
		return nil
	}
	have := n.hostAddresses()
	var problems []control.Problem
	for _, address := range addresses {
		if !slices.Contains(have, address.String()) && !address.IsLoopback() {
			problems = append(problems, control.Problem{
				Field:   "bindAddress " + address.String(),
				Message: "no interface of this host has this address; the API becomes reachable there once it is assigned",
				Hint:    "the host has " + strings.Join(have, ", "),
			})
		}
	}
	return problems
}

// externalEndpoints returns the host:port pairs at which other hosts may reach the API, in order of
// preference.
func (n *node) externalEndpoints() []string {
	addresses, wildcard := n.cfg.BindAddresses()
	hosts := make([]string, 0, len(addresses))
	for _, address := range addresses {
		if !address.IsLoopback() {
			hosts = append(hosts, address.String())
		}
	}
	if wildcard.IsValid() {
		if up, err := uplink(); err == nil && !up.IsLoopback() {
			hosts = append(hosts, up.String())
		}
		for _, host := range n.hostAddresses() {
			if ip := netip.MustParseAddr(host); (wildcard.Is6() || ip.Is4()) && ip != n.address && !slices.Contains(hosts, host) {
				hosts = append(hosts, host)
			}
		}
	}
	for i, host := range hosts {
		hosts[i] = net.JoinHostPort(host, strconv.Itoa(n.api.Port()))
	}
	return hosts
}

// apiNames returns the static subject alternative names of the API's certificate.
func (n *node) apiNames() []string {
	names := append([]string{n.address.String()}, n.cfg.APINames...)
	addresses, wildcard := n.cfg.BindAddresses()
	for _, address := range addresses {
		names = append(names, address.String())
	}
	if len(addresses) > 0 || wildcard.IsValid() {
		if host, err := os.Hostname(); err == nil {
			names = append(names, strings.ToLower(host))
		}
	}
	return names
}

// dynamicAPINames returns the subject alternative names that may change: the host's addresses, if
// the API listens on a wildcard.
func (n *node) dynamicAPINames() []string {
	if _, wildcard := n.cfg.BindAddresses(); wildcard.IsValid() {
		return n.hostAddresses()
	}
	return nil
}

// hostAddresses returns the host's global unicast addresses, or none if they cannot be listed.
func (n *node) hostAddresses() []string {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		n.log.Warn("cannot list the host's addresses", "err", err)
	}
	var found []string
	for _, a := range addresses {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		if text := prefix.Addr().Unmap().String(); !slices.Contains(found, text) {
			found = append(found, text)
		}
	}
	return found
}
