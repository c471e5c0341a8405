package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/test/conformance"
)

// quickGroups are the groups of the node suite that run in the guest as well as on the host, whose
// cgroups may be v1.
var quickGroups = []string{"04", "08", "15", "17", "23", "24"}

// A guestMode is the value of -guest. The zero value selects the rows that are marked for the guest,
// and quickGroups.
type guestMode string

const (
	guestAll  guestMode = "all"
	guestNone guestMode = "none"
)

func (m *guestMode) String() string { return string(*m) }

func (m *guestMode) Set(value string) error {
	switch mode := guestMode(value); mode {
	case "listed":
		*m = ""
	case guestAll, guestNone:
		*m = mode
	default:
		return errors.New("want listed, all or none")
	}
	return nil
}

// A nodeKind is one of the four nodes of the node suite.
type nodeKind struct{ guest, joined bool }

// runsOn reports whether a row belongs to a kind of node.
func (o options) runsOn(kind nodeKind, r *conformance.Row) bool {
	switch {
	case kind.joined != (r.Joined || o.joined):
		return false
	case o.guest == guestAll:
		return kind.guest
	case !kind.guest:
		return !r.Guest
	case o.guest == guestNone:
		return false
	}
	return r.Guest || r.Excluded == "" && slices.Contains(quickGroups, r.Number())
}

// runNodeSuite runs the rows on a standalone and on a joined node, first on this host and then in
// the guest. For all but the first it runs this command again, in a systemd host or in a guest.
func runNodeSuite(ctx context.Context, o options, rows []*conformance.Row) error {
	rowsOf := func(kind nodeKind) []*conformance.Row {
		return slices.DeleteFunc(slices.Clone(rows), func(r *conformance.Row) bool { return !o.runsOn(kind, r) })
	}
	joinedOut := filepath.Join(o.out, "joined")
	switch {
	case conformance.InGuest():
		return runNodeRows(ctx, o, rowsOf(nodeKind{guest: true, joined: conformance.InHost()}))
	case conformance.InHost():
		o.out = joinedOut
		return runNodeRows(ctx, o, rowsOf(nodeKind{joined: true}))
	}

	var errs []error
	if standalone := rowsOf(nodeKind{}); len(standalone) > 0 {
		errs = append(errs, runNodeRows(ctx, o, standalone))
	}
	if slices.ContainsFunc(rowsOf(nodeKind{joined: true}), o.runs) {
		fmt.Fprintln(os.Stderr, "starting a host with systemd, a control plane and a node")
		errs = append(errs, conformance.RunInHost(ctx, filepath.Join(o.bin, "runtime"), filepath.Join(joinedOut, "node.log"), os.Args))
	}
	for _, g := range []conformance.Guest{
		{Bin: o.bin, Timeout: o.timeout, Out: filepath.Join(o.out, "guest")},
		{Bin: o.bin, Timeout: o.timeout, Out: filepath.Join(o.out, "joined-guest"), Joined: true},
	} {
		if slices.ContainsFunc(rowsOf(nodeKind{guest: true, joined: g.Joined}), o.runs) {
			fmt.Fprintf(os.Stderr, "starting an emulated guest; its logs will be in %s\n", g.Out)
			// More parallel tests would only take turns on the guest's CPU, and time out.
			errs = append(errs, g.Run(ctx, slices.Concat(os.Args[1:], []string{"-procs", "2", "-root", "", "-keep=false"})))
		}
	}
	return errors.Join(errs...)
}
