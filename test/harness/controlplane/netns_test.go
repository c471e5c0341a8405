//go:build full

package controlplane

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A netns is another network namespace, connected to this one by a veth pair.
type netns struct {
	name      string
	here, far string // the addresses of the two ends
}

// newNetns creates a namespace that is removed when t ends. index gives each of several namespaces
// its own address range.
func newNetns(t *testing.T, index int) netns {
	t.Helper()
	name := fmt.Sprintf("cp-%d-%d", os.Getpid(), index)
	// 198.18.0.0/15 is set aside for tests; the process id keeps runs apart.
	prefix := fmt.Sprintf("198.%d.%d.%d", 18+os.Getpid()>>8&1, os.Getpid()&255, index*4)
	base := net.ParseIP(prefix).To4()
	n := netns{name, address(base, 1), address(base, 2)}
	link := name + "h"
	ip(t, "netns", "add", name)
	t.Cleanup(func() {
		if out, err := exec.Command("ip", "netns", "delete", name).CombinedOutput(); err != nil { // also removes the veth pair
			t.Errorf("remove the network namespace: %v: %s", err, out)
		}
	})
	ip(t, "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", name)
	ip(t, "address", "add", n.here+"/30", "dev", link)
	ip(t, "link", "set", link, "up")
	ip(t, "-n", name, "address", "add", n.far+"/30", "dev", "eth0")
	ip(t, "-n", name, "link", "set", "eth0", "up")
	return n
}

func address(base net.IP, host byte) string {
	return net.IPv4(base[0], base[1], base[2], base[3]+host).String()
}

func ip(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// do calls f in the namespace. Sockets that f creates remain in it.
func (n netns) do(f func() error) error {
	return testenv.InNetNS("/run/netns/"+n.name, f)
}

func (n netns) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = n.do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}
