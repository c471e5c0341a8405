package kubeadm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// A Node is a host in the cluster's network. Besides what a systemdhost.Host has to itself, it has
// its own /mnt and a private overlay of /usr, in which Holdfast's binaries, kubeadm, kubectl, helm
// and ctr are installed.
type Node struct {
	Name    string       // the hostname, and the name of the Node object
	Address netip.Addr   // the address of eth0
	Pods    netip.Prefix // the subnet of the node's pods

	host    *systemdhost.Host
	kubelet string // the unit that Init or Join enables
}

// nodeSetup takes the host's directory, name and address, the directory of the binaries, and kubeadm's path. The
// mounts keep the directories that pods' hostPath volumes create off the outer host.
const nodeSetup = `dir=$1 name=$2 address=$3 bin=$4 kubeadm=$5
hostname "$name"; echo "$address $name" >>/etc/hosts
mkdir -p "$dir/usr" "$dir/usr.work" "$dir/mnt" /var/lib/home
mount -t overlay -o "lowerdir=/usr,upperdir=$dir/usr,workdir=$dir/usr.work" usr /usr
mount -o bind "$dir/mnt" /mnt
ln -sf "$bin"/holdfast "$bin"/holdfast-kubelet "$kubeadm" "$bin"/tools/kubectl "$bin"/runtime/helm "$bin"/runtime/ctr /usr/bin
ln -sf holdfast-kubelet /usr/bin/kubelet`

// AddNode boots a host with a running containerd that has the cluster's images. Its kubelet is not
// started before Init or Join.
func (c *Cluster) AddNode(ctx context.Context, name string) (*Node, error) {
	n := &Node{Name: name, host: &systemdhost.Host{Dir: filepath.Join(c.config.Dir, "nodes", name)}, kubelet: "holdfast-kubelet"}
	n.Address, n.Pods = addresses(len(c.nodes))
	c.nodes = append(c.nodes, n) // Close also cleans up after a failed boot
	if err := n.install(c.config); err != nil {
		return nil, fmt.Errorf("install node %s: %w", name, err)
	}
	if err := c.boot(ctx, n); err != nil {
		return nil, err
	}
	if err := c.Connect(ctx, n); err != nil {
		return nil, err
	}
	for _, archive := range c.archives {
		if err := n.Import(ctx, archive); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// Crash cuts a node's power, and boots it again. It has no network until Connect is called.
func (c *Cluster) Crash(ctx context.Context, n *Node) error {
	if err := n.host.CutPower(ctx); err != nil {
		return err
	}
	return c.boot(ctx, n)
}

func (c *Cluster) boot(ctx context.Context, n *Node) error {
	if err := n.boot(ctx, c.config); err != nil {
		return fmt.Errorf("start node %s: %w", n.Name, err)
	}
	if err := c.network.connect(ctx, n, c.nodes); err != nil {
		return fmt.Errorf("connect node %s: %w", n.Name, err)
	}
	return nil
}

// install writes the units of containerd and the kubelet.
func (n *Node) install(config Config) error {
	if err := n.host.InstallContainerd(config.bin("runtime"), pauseImage, n.Pods); err != nil {
		return err
	}
	for _, name := range []string{"holdfast-kubelet.service", "holdfast-kubelet.service.d/20-holdfast.conf"} {
		unit, err := os.ReadFile(filepath.Join(config.Checkout, "deploy", "systemd", name))
		if err != nil {
			return err
		}
		if err := n.host.Write("/etc/units/"+name, string(unit)); err != nil {
			return err
		}
	}
	return nil
}

// boot starts the host. An enabled kubelet fails until /usr has its binary, and systemd then starts it again.
func (n *Node) boot(ctx context.Context, config Config) error {
	if err := n.host.Boot(ctx); err != nil {
		return err
	}
	if _, err := n.host.Run(ctx, "sh", "-ec", nodeSetup, "setup", n.host.Dir, n.Name, n.Address.String(), config.bin(), config.kubernetes("kubeadm")); err != nil {
		return err
	}
	access, err := config.Registries.Access()
	if err != nil {
		return err
	}
	// CoreDNS forwards to this resolver, and would detect a loop through the default, 127.0.0.1.
	resolvConf := "nameserver " + cmp.Or(config.Resolver, gateway) + "\n"
	return errors.Join(
		os.WriteFile(n.Path("/etc/resolv.conf"), []byte(resolvConf), 0o644),
		access.WriteHosts(n.Path("/etc/containerd/certs.d")),
	)
}

// kubeadm enables the kubelet and runs a kubeadm command line, which starts it.
func (n *Node) kubeadm(ctx context.Context, command string) error {
	ignored := "SystemVerification,NumCPU,Mem" // the host's kernel, cgroups and size
	if n.kubelet == upstreamUnit {
		ignored += ",KubeletVersion" // it is built without a version
	}
	_, err := n.Shell(ctx, fmt.Sprintf("systemctl enable %s\n%s --ignore-preflight-errors %s", n.kubelet, command, ignored))
	return err
}

// withEnv returns argv with a root login's environment in place of this process's.
func withEnv(argv []string) []string {
	return append([]string{"env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/var/lib/home"}, argv...)
}

// Command returns a command that runs in the node, in this process's working directory.
func (n *Node) Command(ctx context.Context, argv ...string) *exec.Cmd {
	return n.host.Command(ctx, withEnv(argv)...)
}

// Run runs a command in the node and returns its output, which any error also includes.
func (n *Node) Run(ctx context.Context, argv ...string) (string, error) {
	return n.host.Run(ctx, withEnv(argv)...)
}

// Shell is Run for a script, which stops at its first error.
func (n *Node) Shell(ctx context.Context, script string) (string, error) {
	return n.Run(ctx, "sh", "-ec", script)
}

// Dial connects from the node's network namespace.
func (n *Node) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return n.host.Dial(ctx, network, address)
}

// Import imports an image archive into the node's containerd.
func (n *Node) Import(ctx context.Context, archive string) error {
	_, err := n.Run(ctx, "ctr", "--namespace=k8s.io", "images", "import", "--local", archive)
	return err
}

// Path returns the path by which the outer host reaches a file of the node.
func (n *Node) Path(name string) string { return n.host.Path(name) }
