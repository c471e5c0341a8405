package serving

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// API knows the addresses on which the embedded API listens.
type API struct {
	cfg     nodeconfig.Config
	address netip.Addr
	log     *slog.Logger
}

// NewAPI returns the addresses for cfg. Pods reach the node at address.
func NewAPI(cfg nodeconfig.Config, address netip.Addr, log *slog.Logger) *API {
	return &API{cfg: cfg, address: address, log: log}
}

// Primary returns the address of the server's own listener: loopback, or the configured wildcard.
func (a *API) Primary(port int) string {
	_, wildcard := a.cfg.BindAddresses()
	return netip.AddrPortFrom(cmp.Or(wildcard, loopback), uint16(port)).String()
}

// ListenOnOthers listens on the addresses that Primary does not cover: the address at which pods reach
// the node, and the configured bind addresses.
func (a *API) ListenOnOthers(ctx context.Context, port int) ([]net.Listener, error) {
	addresses, wildcard := a.cfg.BindAddresses()
	if !wildcard.IsValid() && !slices.Contains(addresses, a.address) {
		addresses = append(addresses, a.address)
	}
	var listeners []net.Listener
	for _, address := range addresses {
		if address == loopback {
			continue
		}
		l, err := listen(ctx, address, port)
		if err != nil {
			err = fmt.Errorf("serve the API on %s: %w (choose another port with --api-port, or another --bind-address)", address, err)
			return nil, errors.Join(err, closeAll(listeners))
		}
		listeners = append(listeners, l)
	}
	return listeners, nil
}

// Announce reports the addresses on which the API is exposed to other hosts, and those
// that are not available yet.
func (a *API) Announce(port int) {
	addresses, wildcard := a.cfg.BindAddresses()
	assigned := a.hostAddresses()
	if wildcard.IsValid() {
		addresses = append(addresses, wildcard)
		assigned = append(assigned, wildcard.String())
	}
	for _, address := range addresses {
		if address.IsLoopback() || !slices.Contains(assigned, address.String()) {
			continue
		}
		hostPort := netip.AddrPortFrom(address, uint16(port)).String()
		a.cfg.Progress("the Kubernetes API is reachable from other hosts at " + hostPort + "; clients need credentials")
		a.log.Warn("API is reachable from other hosts", "address", hostPort)
	}
	for _, p := range a.Problems() {
		a.cfg.Progress(p.Field + ": " + p.Message + " (" + string(p.Hint) + ")")
		a.log.Warn("API is not reachable at a bind address", "address", p.Field, "detail", p.Message)
	}
}

// Problems reports bind addresses that no interface has. A slow network may assign them later;
// the API is then reachable there at once.
func (a *API) Problems() []health.Problem {
	addresses, _ := a.cfg.BindAddresses()
	if len(addresses) == 0 {
		return nil
	}
	assigned := a.hostAddresses()
	var problems []health.Problem
	for _, address := range addresses {
		if !slices.Contains(assigned, address.String()) && !address.IsLoopback() {
			problems = append(problems, health.Problem{
				Code:     health.BindAddressMissing,
				Severity: health.Error,
				Field:    "bindAddress " + address.String(),
				Message:  "no interface of this host has this address; the API becomes reachable there once it is assigned",
				Hint:     shellword.Remedyf("the host has %s", strings.Join(assigned, ", ")),
			})
		}
	}
	return problems
}

// External returns the host:port pairs at which other hosts may reach the API, in order of
// preference.
func (a *API) External(port int) []string {
	addresses, wildcard := a.cfg.BindAddresses()
	hosts := make([]string, 0, len(addresses))
	for _, address := range addresses {
		if !address.IsLoopback() {
			hosts = append(hosts, address.String())
		}
	}
	if wildcard.IsValid() {
		if up := Uplink(); !up.IsLoopback() {
			hosts = append(hosts, up.String())
		}
		for _, host := range a.hostAddresses() {
			ip := netip.MustParseAddr(host)
			isCovered := wildcard.Is6() || ip.Is4()
			if isCovered && ip != a.address && !slices.Contains(hosts, host) {
				hosts = append(hosts, host)
			}
		}
	}
	for i, host := range hosts {
		hosts[i] = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return hosts
}

// Names returns the static subject alternative names of the API's certificate.
func (a *API) Names() []string {
	names := append([]string{a.address.String()}, a.cfg.APINames...)
	addresses, wildcard := a.cfg.BindAddresses()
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

// DynamicNames returns the subject alternative names that may change: the host's addresses, if
// the API listens on a wildcard.
func (a *API) DynamicNames() []string {
	if _, wildcard := a.cfg.BindAddresses(); wildcard.IsValid() {
		return a.hostAddresses()
	}
	return nil
}

// hostAddresses returns the host's global unicast addresses, or none if they cannot be listed.
func (a *API) hostAddresses() []string {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		a.log.Warn("cannot list the host's addresses", "err", err)
	}
	var found []string
	for _, address := range addresses {
		prefix, err := netip.ParsePrefix(address.String())
		if err != nil || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		if text := prefix.Addr().Unmap().String(); !slices.Contains(found, text) {
			found = append(found, text)
		}
	}
	return found
}
