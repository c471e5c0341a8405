package holdfastcmd

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDashboardAvoidsTranslatedPorts(t *testing.T) {
	testenv.Need(t, "root", "iptables", "ip")
	testenv.EnterNewNetNS(t)
	testkit.Must(t, exec.Command("ip", "link", "set", "lo", "up").Run())
	other, err := net.Listen("tcp", "127.0.0.1:8000")
	testkit.Must(t, err)
	t.Cleanup(func() { _ = other.Close() })

	// The rule has all the ports from which the kernel chooses. Only a connection reveals a rule with a range.
	testkit.Must(t, os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 40099"), 0o644))
	_, err = iptables.Run(t.Context(), "nat", "-A", "OUTPUT", "-p", "tcp", "--dport", "40000:40099", "-j", "DNAT", "--to-destination", other.Addr().String())
	testkit.Must(t, err)

	if _, err := listenForBrowser(t.Context(), 40001); !errors.Is(err, errPortPublished) {
		t.Errorf("a translated port: got %v, want %v", err, errPortPublished)
	}
	listener, err := listenForBrowser(t.Context(), 0)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	if port := listener.Addr().(*net.TCPAddr).Port; port >= 40000 && port <= 40099 {
		t.Errorf("any port: got %d, which is translated", port)
	}
}
