package conformance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/miekg/dns"
)

// netnsEnv is set in a process started by RunInNetns.
const netnsEnv = "HOLDFAST_CONFORMANCE_NETNS"

// netnsSetup gives a new network namespace the address $0 and a default route. Both
// ends of the veth pair stay in the namespace, so the route leads nowhere.
const netnsSetup = `ip link set lo up
ip link add eth0 type veth peer name uplink
ip link set eth0 up; ip link set uplink up
ip address add $0/24 dev eth0; ip route add default via 198.18.0.2
for resolver; do ip address replace $resolver dev lo; done`

// InNetns reports whether this process was started by RunInNetns.
func InNetns() bool { return os.Getenv(netnsEnv) != "" }

// RunInNetns runs this executable with args in a new network namespace, from which no
// packet can leave. Cancelling ctx interrupts the process and waits for its cleanup.
func RunInNetns(ctx context.Context, args []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return runIn(exec.CommandContext(ctx, self, args...), syscall.CLONE_NEWNET)
}

// initScript is PID 1 of RunInSandbox. It runs its arguments, forwards an interrupt to them, and
// reaps the orphans of the node meanwhile. Mounts propagate inside the sandbox, but not out of it.
const initScript = `mount --make-rprivate / && mount -t proc proc /proc && mount --make-rshared / || exit
"$@" &
trap 'kill $!' INT TERM
while wait $!; status=$?; kill -0 $! 2>/dev/null; do :; done
exit $status`

// RunInSandbox is like RunInNetns, with new PID and mount namespaces too. The storage tests run
// commands in the mount namespace of PID 1, which must not be the host's.
func RunInSandbox(ctx context.Context, args []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", initScript, "init", self}, args...)...)
	return runIn(cmd, syscall.CLONE_NEWNET|syscall.CLONE_NEWPID|syscall.CLONE_NEWNS)
}

func runIn(cmd *exec.Cmd, namespaces uintptr) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces}
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	// No proxy is reachable from the namespace.
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return strings.HasSuffix(strings.ToLower(name), "_proxy")
	}), netnsEnv+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// A Network is the configured network namespace of a process started by RunInNetns.
type Network struct {
	// ResolvConf is the path of a resolv.conf that names the namespace's resolver.
	ResolvConf string

	sockets []io.Closer
	servers sync.WaitGroup
}

// SetUpNetwork configures the network namespace and starts its resolver, which knows
// no names. The resolver also takes the addresses in /etc/resolv.conf, so that the
// container runtime's lookups of registries fail at once instead of timing out.
func SetUpNetwork(ctx context.Context) (_ *Network, err error) {
	if !InNetns() {
		return nil, errors.New("set up the network: not in a private network namespace")
	}
	var resolvers []string
	if host, err := dns.ClientConfigFromFile("/etc/resolv.conf"); err == nil {
		resolvers = slices.DeleteFunc(host.Servers, func(server string) bool {
			ip, err := netip.ParseAddr(server)
			return err != nil || !ip.Is4()
		})
	}
	if out, err := exec.CommandContext(ctx, "sh", append([]string{"-ec", netnsSetup, address}, resolvers...)...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("set up the network: %w: %s", err, out)
	}
	file, err := os.CreateTemp("", "holdfast-conformance-resolv-")
	if err != nil {
		return nil, err
	}
	n := &Network{ResolvConf: file.Name()}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
		}
	}()
	// The cluster DNS server reads the file after dropping its privileges.
	_, err = fmt.Fprintln(file, "nameserver", address)
	if err := errors.Join(err, file.Chmod(0o644), file.Close()); err != nil {
		return nil, err
	}
	resolvers = append(resolvers, address)
	slices.Sort(resolvers)
	for _, resolver := range slices.Compact(resolvers) {
		if err := n.serveDNS(ctx, net.JoinHostPort(resolver, "53")); err != nil {
			return nil, fmt.Errorf("start the resolver: %w", err)
		}
	}
	return n, nil
}

// serveDNS responds with NXDOMAIN to every query at addr, over UDP and TCP, until Close.
func (n *Network) serveDNS(ctx context.Context, addr string) error {
	var config net.ListenConfig
	udp, err := config.ListenPacket(ctx, "udp4", addr)
	if err != nil {
		return err
	}
	n.sockets = append(n.sockets, udp)
	tcp, err := config.Listen(ctx, "tcp4", addr)
	if err != nil {
		return err
	}
	n.sockets = append(n.sockets, tcp)
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetRcode(query, dns.RcodeNameError)
		response.RecursionAvailable = true
		_ = w.WriteMsg(response) // the client retries
	})
	// Each server returns an error when Close closes its socket.
	n.servers.Go(func() { _ = dns.ActivateAndServe(nil, udp, handler) })
	n.servers.Go(func() { _ = dns.ActivateAndServe(tcp, nil, handler) })
	return nil
}

// Close stops the resolver and removes ResolvConf.
func (n *Network) Close() error {
	for _, socket := range n.sockets {
		_ = socket.Close() // nothing is buffered
	}
	n.servers.Wait()
	return os.Remove(n.ResolvConf)
}
