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
var quickGroups = []string{"15", "23", "24"}

// A guestMode is the value of -guest.
type guestMode string

const (
	guestListed guestMode = "listed" // the rows that are marked for the guest, and quickGroups
	guestAll    guestMode = "all"
	guestNone   guestMode = "none"
)

func (m *guestMode) String() string { return string(*m) }

func (m *guestMode) Set(value string) error {
	if !slices.Contains([]guestMode{guestListed, guestAll, guestNone}, guestMode(value)) {
		return errors.New("want listed, all or none")
	}
	*m = guestMode(value)
	return nil
}

// nodeRows are the rows of each node of the node suite.
type nodeRows struct{ standalone, joined, guest []*conformance.Row }

func (o options) assignRows(rows []*conformance.Row) (n nodeRows) {
	for _, r := range rows {
		quick := r.Excluded == "" && slices.Contains(quickGroups, r.Number()) && conformance.FitsGuest(r)
		if o.guest == guestAll || o.guest == guestListed && (r.Guest || quick) {
			n.guest = append(n.guest, r)
		}
		switch {
		case r.Guest || o.guest == guestAll:
		case r.Joined || o.joined:
			n.joined = append(n.joined, r)
		default:
			n.standalone = append(n.standalone, r)
		}
	}
	return n
}

// runNodeSuite runs the rows on a standalone node, on a joined node and in the guest. For the last
// two it runs this command again, in a systemd host and in the guest.
func runNodeSuite(ctx context.Context, o options, rows []*conformance.Row) error {
	assigned := o.assignRows(rows)
	joinedOut := filepath.Join(o.out, "joined")
	switch {
	case conformance.InGuest():
		return runNodeRows(ctx, o, assigned.guest)
	case conformance.InHost():
		o.out = joinedOut
		return runNodeRows(ctx, o, assigned.joined)
	}

	var errs []error
	if len(assigned.standalone) > 0 {
		errs = append(errs, runNodeRows(ctx, o, assigned.standalone))
	}
	if slices.ContainsFunc(assigned.joined, o.runs) {
		fmt.Fprintln(os.Stderr, "starting a host with systemd, a control plane and a node")
		errs = append(errs, conformance.RunInHost(ctx, filepath.Join(o.bin, "runtime"), filepath.Join(joinedOut, "node.log"), os.Args))
	}
	if slices.ContainsFunc(assigned.guest, o.runs) {
		g := conformance.Guest{Bin: o.bin, Timeout: o.timeout, Out: filepath.Join(o.out, "guest")}
		fmt.Fprintf(os.Stderr, "starting an emulated guest; its logs will be in %s\n", g.Out)
		// More parallel tests would only take turns on the guest's CPU, and time out.
		errs = append(errs, g.Run(ctx, slices.Concat(os.Args[1:], []string{"-procs", "2"})))
	}
	return errors.Join(errs...)
}
