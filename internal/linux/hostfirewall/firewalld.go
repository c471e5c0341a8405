package hostfirewall

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"
)

const (
	// Zone is the firewalld zone that a bridge joins. It accepts everything, like the zone that
	// Docker creates. Holdfast creates no zone of its own: that would take a reload, which discards
	// the administrator's runtime rules, and would leave a file behind.
	Zone = "trusted"

	// firewalldTable contains the rules of firewalld's nftables backend. Its iptables backend shares
	// the built-in chains with Holdfast, whose rules come first.
	firewalldTable = "firewalld"

	firewalldService = "org.fedoraproject.FirewallD1"
	firewalldObject  = "/org/fedoraproject/FirewallD1"

	// firewalldTimeout allows for a reload, during which firewalld does not respond.
	firewalldTimeout = 20 * time.Second
)

// JoinZone adds bridge to Zone in firewalld's runtime configuration, and reports whether it did.
// It does nothing if firewalld is not active or the bridge is in any zone. A reload or restart of
// firewalld undoes it and changes the nftables ruleset, so callers repeat it after every change.
func JoinZone(ctx context.Context, bridge string) (joined bool, err error) {
	err = withZone(ctx, bridge, func(zone string, call zoneCall) error {
		joined = zone == ""
		if joined {
			return call("addInterface")
		}
		return nil
	})
	return joined && err == nil, err
}

// LeaveZone undoes JoinZone.
func LeaveZone(ctx context.Context, bridge string) error {
	return withZone(ctx, bridge, func(zone string, call zoneCall) error {
		if zone == Zone {
			return call("removeInterface")
		}
		return nil
	})
}

// CanJoinZone reports whether JoinZone would add bridge to Zone.
func CanJoinZone(ctx context.Context, bridge string) (can bool) {
	_ = withZone(ctx, bridge, func(zone string, _ zoneCall) error { // an error means no
		can = zone == ""
		return nil
	})
	return can
}

// A zoneCall calls a method of firewalld whose arguments are Zone and the bridge.
type zoneCall func(method string) error

// withZone calls use with the bridge's current zone, if firewalld has rules in this network
// namespace. Otherwise it does nothing, so a host without firewalld needs no system bus.
func withZone(ctx context.Context, bridge string, use func(zone string, call zoneCall) error) error {
	if !slices.ContainsFunc(filterChains(), Chain.IsFirewalld) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, firewalldTimeout)
	defer cancel()
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return fmt.Errorf("connect to the system bus: %w", err)
	}
	defer func() { _ = bus.Close() }()

	call := func(method string, args ...any) (zone string, err error) {
		object := bus.Object(firewalldService, firewalldObject)
		if err := object.CallWithContext(ctx, firewalldService+".zone."+method, dbus.FlagNoAutoStart, args...).Store(&zone); err != nil {
			return "", fmt.Errorf("call %s of firewalld: %w", method, err)
		}
		return zone, nil
	}
	zone, err := call("getZoneOfInterface", bridge)
	if err != nil {
		return err
	}

	return use(zone, func(method string) error {
		_, err := call(method, Zone, bridge)
		return err
	})
}
