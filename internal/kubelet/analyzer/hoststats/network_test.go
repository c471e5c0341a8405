package hoststats

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
)

const netDev = `Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16
  eth0:1000 2 3 4 5 6 7 8 2000 10 11 12 13 14 15 16
veth1a2b: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16
docker0: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16
`

const (
	routes = `Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
tun0 00000000 0100080A 0003 0 0 0 00000080 0 0 0
wlan0 00000000 0101A8C0 0003 0 0 600 00000000 0 0 0
enp1s0 00000000 0100A8C0 0003 0 0 100 00000000 0 0 0
cni0 0000580A 00000000 0001 0 0 0 0000FFFF 0 0 0
`
	any6         = "00000000000000000000000000000000"
	unreachable6 = any6 + " 00 " + any6 + " 00 " + any6 + " ffffffff 00000001 00000000 00200200 lo\n"
	routes6      = unreachable6 + any6 + " 00 " + any6 + " 00 " + any6 + " 00000400 00000001 00000000 00000003 wwan0\n"
)

func TestDefaultInterface(t *testing.T) {
	for name, test := range map[string]struct{ ipv4, ipv6, want string }{
		"lowest metric": {routes, routes6, "enp1s0"},
		"IPv6 only":     {"", routes6, "wwan0"},
		"offline":       {"", unreachable6, ""},
	} {
		host := fakeHost(t, map[string]string{"proc/self/net/route": test.ipv4, "proc/self/net/ipv6_route": test.ipv6})
		if got := host.DefaultInterface(); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func FuzzDefaultInterface(f *testing.F) {
	f.Add(routes)
	f.Add(routes6)
	f.Fuzz(func(t *testing.T, table string) {
		for _, format := range []routeFormat{ipv4Routes, ipv6Routes} {
			if name := format.defaultInterface(table); !strings.Contains(table, name) {
				t.Errorf("%q is not in the table", name)
			}
		}
	})
}

func TestInterfaces(t *testing.T) {
	got, err := fakeHost(t, map[string]string{"proc/7/net/dev": netDev}).Interfaces(7)
	want := []cadvisormetrics.Interface{{
		Name: "eth0", Received: cadvisormetrics.Traffic{Bytes: new(uint64(1000)), Packets: new(uint64(2)), Errors: new(uint64(3)), Dropped: new(uint64(4))}, Sent: cadvisormetrics.Traffic{Bytes: new(uint64(2000)), Packets: new(uint64(10)), Errors: new(uint64(11)), Dropped: new(uint64(12))},
	}}
	if diff := cmp.Diff(got, want); err != nil || diff != "" {
		t.Errorf("%v (-got +want):\n%s", err, diff)
	}
}

func TestBootTime(t *testing.T) {
	if got, err := fakeHost(t, map[string]string{"proc/stat": "cpu 1\nbtime 1700000000\n"}).BootTime(); err != nil || got.Unix() != 1_700_000_000 {
		t.Errorf("%v, %v", got, err)
	}
	for _, content := range []string{"", "btime x\n"} {
		if _, err := fakeHost(t, map[string]string{"proc/stat": content}).BootTime(); err == nil {
			t.Errorf("%q: no error", content)
		}
	}
	if got, err := New("/").BootTime(); err != nil || got.After(time.Now()) {
		t.Errorf("this machine: %v, %v", got, err)
	}
}
