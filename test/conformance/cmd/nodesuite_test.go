package main

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/conformance"
)

func TestAssignRows(t *testing.T) {
	rows, err := conformance.ReadTable(strings.NewReader(
		"01 a\tx\tpass\tplain\n01 a\tx\tpass: joined\tjoined\n01 a\tx\tpass: guest\tkernel\n" +
			"24 b\tx\tpass: joined\tquick\n24 b\tx\tout: why\tout\n24 b\ttest/e2e_node/cpu_manager_test.go:1\tpass: joined\tcpus\n"))
	if err != nil {
		t.Fatal(err)
	}
	names := func(rows []*conformance.Row) string {
		var names []string
		for _, r := range rows {
			names = append(names, r.Test)
		}
		return strings.Join(names, " ")
	}
	for _, test := range []struct {
		options options
		want    [3]string // standalone, joined, guest
	}{
		{options{guest: guestListed}, [3]string{"plain", "joined quick out cpus", "kernel quick"}},
		{options{guest: guestNone}, [3]string{"plain", "joined quick out cpus", ""}},
		{options{guest: guestNone, joined: true}, [3]string{"", "plain joined quick out cpus", ""}},
		{options{guest: guestAll}, [3]string{"", "", "plain joined kernel quick out cpus"}},
	} {
		n := test.options.assignRows(rows)
		if got := [3]string{names(n.standalone), names(n.joined), names(n.guest)}; got != test.want {
			t.Errorf("-guest %s -joined=%v: got %q, want %q", test.options.guest, test.options.joined, got, test.want)
		}
	}
}
