package doctor

import (
	"errors"
	"strings"
	"testing"
)

func TestBlockers(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Host)
		want   string // the IDs
	}{
		"healthy":                          {func(*Host) {}, ""},
		"Linux 5.4":                        {func(h *Host) { h.Kernel = Kernel{NoOpenat2: true, NoPidfd: true} }, "kernel"},
		"Linux 5.8":                        {func(h *Host) { h.Kernel.NoPidfd = true }, "kernel"},
		"Linux 5.8, external runtime":      {func(h *Host) { h.Kernel.NoPidfd, h.Endpoint = true, "unix:///x" }, ""},
		"no memory controller":             {func(h *Host) { h.Cgroups.V2 = []string{"cpu", "pids"} }, "cgroups"},
		"read-only, and no iptables":       {func(h *Host) { h.Disk.ReadOnly, h.Iptables = true, Program{} }, "iptables disk"},
		"root on NFS":                      {func(h *Host) { h.Disk.Type, h.ImageFS = "nfs", "nfs" }, "overlay"},
		"root on NFS, images on a disk":    {func(h *Host) { h.Disk.Type, h.ImageFS = "nfs", "ext4" }, ""},
		"unknown modules":                  {func(h *Host) { h.Modules = "" }, ""},
		"a nearly full disk":               {func(h *Host) { h.Disk.Free = 1 << 20 }, ""},
		"an external runtime that is down": {func(h *Host) { h.Endpoint, h.Runtime.Err = "unix:///x", errors.New("refused") }, ""},
	} {
		h := healthyHost()
		test.change(&h)
		var ids []string
		for _, f := range blockers(h) {
			ids = append(ids, f.ID)
		}
		if got := strings.Join(ids, " "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
