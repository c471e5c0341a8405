package joined

import (
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Import imports and pins the images of an archive on the node, and returns the name of the first.
func (n *Node) Import(archive string) string {
	n.t.Helper()
	file, err := os.Open(archive)
	n.must("open the image", err)
	defer file.Close()
	content, err := ociimage.ReadArchive(file, runtime.GOARCH)
	n.must("read "+archive, err)
	out, err := exec.CommandContext(n.t.Context(), filepath.Join(testenv.RuntimeDir(n.t), "ctr"),
		"--address", strings.TrimPrefix(n.host().Endpoint(), "unix://"), "--namespace", "k8s.io",
		"images", "import", "--label", "io.cri-containerd.pinned=pinned", archive).CombinedOutput()
	n.must("import "+archive+": "+string(out), err)
	return content.Images[0].Ref
}

// RouteAPI lets the node's pods reach the "kubernetes" Service until the test ends, as kube-proxy
// would. The API server listens on loopback, so the traffic goes through a relay.
func (n *Node) RouteAPI() {
	n.t.Helper()
	ctx := n.t.Context()
	service, err := n.Admin.CoreV1().Services(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	n.must("get the API's service", err)
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(n.Instance.Gateway().String(), "0"))
	n.must("listen for pods", err)
	var relays sync.WaitGroup
	relays.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			relays.Go(func() { relay(ctx, conn, n.HostPort()) })
		}
	})
	n.t.Cleanup(func() {
		n.must("stop listening for pods", listener.Close())
		relays.Wait()
	})

	rule := []string{"PREROUTING", "-i", n.Instance.Bridge(), "-d", service.Spec.ClusterIP, "-p", "tcp", "-j", "DNAT", "--to", listener.Addr().String()}
	iptables := func(verb string) {
		args := slices.Concat([]string{"--wait", "-t", "nat", verb}, rule)
		if out, err := exec.CommandContext(context.WithoutCancel(ctx), "iptables", args...).CombinedOutput(); err != nil {
			n.t.Fatalf("iptables %q: %v: %s", args, err, out)
		}
	}
	iptables("--insert")
	n.t.Cleanup(func() { iptables("--delete") })
}

// relay copies between a connection and an address until either side closes or ctx is done. The
// client sees every error as a closed connection.
func relay(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return
	}
	hangUp := func() { client.Close(); server.Close() }
	defer context.AfterFunc(ctx, hangUp)()
	var copies sync.WaitGroup
	copies.Go(func() { _, _ = io.Copy(server, client); hangUp() })
	copies.Go(func() { _, _ = io.Copy(client, server); hangUp() })
	copies.Wait()
}
