package iptables

import (
	"context"
	"net/netip"
)

// A Family selects the tables of one IP version. Its value is the name of its command.
type Family string

// The families.
const (
	IPv4 Family = "iptables"
	IPv6 Family = "ip6tables"
)

// FamilyOf returns the family of an address, and IPv4 for the zero value.
func FamilyOf(addr netip.Addr) Family {
	if addr.Is6() {
		return IPv6
	}
	return IPv4
}

// Run runs the family's command on a table and returns its output.
func (f Family) Run(ctx context.Context, table string, args ...string) (string, error) {
	return run(ctx, string(f), "", append([]string{"-w", "-t", table}, args...)...)
}

// List returns the content of a table.
func (f Family) List(ctx context.Context, table string) (Table, error) {
	listing, err := f.Run(ctx, table, "-S")
	if IsIncompatible(err) {
		return f.listByChain(ctx, table)
	}
	return Parse(listing), err
}

// Restore applies input in the format of iptables-save, one transaction per table.
// A chain that input declares is emptied first; other chains are left unchanged.
func (f Family) Restore(ctx context.Context, input string) error {
	_, err := run(ctx, string(f)+"-restore", input, "-w", "--noflush")
	return err
}
