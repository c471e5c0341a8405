package podnet

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestManagerOf(t *testing.T) {
	run := fstest.MapFS{
		"systemd/netif/links/2":    {Data: []byte("ADMIN_STATE=configuring\nNETWORK_FILE_DROPINS=\"\"\nNETWORK_FILE=/etc/systemd/network/20-wired.network\n")},
		"systemd/netif/links/3":    {Data: []byte("ADMIN_STATE=unmanaged\n")},
		"NetworkManager/devices/3": {Data: []byte("[device]\nmanaged=false\n")},
		"NetworkManager/devices/4": {Data: []byte("[device]\nmanaged=true\n")},
	}
	for _, tc := range []struct {
		indexes    []int
		name, file string
	}{
		{[]int{3, 2}, "systemd-networkd (/etc/systemd/network/20-wired.network)", "/etc/systemd/network/00-holdfast.network"},
		{[]int{4}, "NetworkManager", "/etc/NetworkManager/conf.d/holdfast.conf"},
		{[]int{3, 5}, "", ""},
	} {
		if got := ManagerOf(run, tc.indexes); got.Name != tc.name || !strings.Contains(string(got.Remedy), tc.file) {
			t.Errorf("interfaces %v: got %+v, want %q and a remedy with %q", tc.indexes, got, tc.name, tc.file)
		}
	}
}
