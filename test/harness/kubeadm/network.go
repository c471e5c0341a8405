package kubeadm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os/exec"
	"syscall"
)

const (
	gateway   = "198.19.0.1"
	podSubnet = "10.244.0.0/16"
)

// addresses returns the address and the pod subnet of the node with an index. The controller
// manager assigns the same subnets if the nodes register in order.
func addresses(index int) (netip.Addr, netip.Prefix) {
	return netip.AddrFrom4([4]byte{198, 19, 0, byte(11 + index)}), netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 244, byte(index), 0}), 24)
}

// A network is the bridge that connects the nodes, in the gateway's network namespace.
type network struct {
	netns string // the namespace's path

	// holder is the process that keeps a new namespace alive, until its input is closed. It is nil
	// if the namespace is the caller's.
	holder *exec.Cmd
	input  io.Closer
}

// newNetwork creates the bridge in netns, or in a new namespace if netns is empty.
func newNetwork(ctx context.Context, netns string) (_ *network, err error) {
	w := &network{netns: netns}
	if netns == "" {
		w.holder = exec.CommandContext(context.WithoutCancel(ctx), "cat")
		w.holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Setsid: true}
		if w.input, err = w.holder.StdinPipe(); err != nil {
			return nil, err
		}
		if err := w.holder.Start(); err != nil {
			return nil, err
		}
		w.netns = fmt.Sprintf("/proc/%d/ns/net", w.holder.Process.Pid)
	}
	// With a fixed MAC address, adding a port does not outdate the nodes' neighbour caches.
	if err := w.shell(ctx, "ip link add nodes up address 02:00:00:00:00:01 type bridge; ip address add "+gateway+"/24 dev nodes"); err != nil {
		return nil, errors.Join(err, w.close())
	}
	return w, nil
}

// connect gives a node that has just booted its interface eth0, and adds the routes between its pods and those
// of the other nodes. The node's port on the bridge is down.
func (w *network) connect(ctx context.Context, n *Node, nodes []*Node) error {
	// The kernel removes the port of an earlier boot only with a delay. A fixed MAC address keeps neighbour caches valid.
	if err := w.shell(ctx, fmt.Sprintf(`ip link delete %[1]s 2>/dev/null || true
ip link add %[1]s master nodes type veth peer name eth0 address 02:00:00:00:01:%02[2]x netns %[3]s
ip route replace %[4]s via %[5]s`, n.port(), n.Address.As4()[3], n.host.NetNSPath(), n.Pods, n.Address)); err != nil {
		return err
	}
	if _, err := n.Shell(ctx, fmt.Sprintf(`ip link set eth0 up; ip address add %s/24 dev eth0; ip route add default via %s
echo 1 >/proc/sys/net/ipv4/ip_forward`, n.Address, gateway)); err != nil {
		return err
	}
	route := func(from, to *Node) error {
		_, err := from.Run(ctx, "ip", "route", "replace", to.Pods.String(), "via", to.Address.String())
		return err
	}
	var errs []error
	for _, peer := range nodes {
		if peer != n {
			errs = append(errs, route(n, peer), route(peer, n))
		}
	}
	return errors.Join(errs...)
}

// port returns the name of a node's port on the bridge.
func (n *Node) port() string { return fmt.Sprint("port", n.Address.As4()[3]) }

// Connect plugs a node's cable in.
func (c *Cluster) Connect(ctx context.Context, n *Node) error {
	return c.network.shell(ctx, "ip link set "+n.port()+" up")
}

// Disconnect pulls a node's cable.
func (c *Cluster) Disconnect(ctx context.Context, n *Node) error {
	return c.network.shell(ctx, "ip link set "+n.port()+" down")
}

func (w *network) shell(ctx context.Context, script string) error {
	if out, err := exec.CommandContext(ctx, "nsenter", "--net="+w.netns, "sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

// close releases a namespace that newNetwork created.
func (w *network) close() error {
	if w.holder == nil {
		return nil
	}
	return errors.Join(w.input.Close(), w.holder.Wait())
}
