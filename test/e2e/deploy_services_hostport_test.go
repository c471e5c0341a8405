//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// otherHost creates a network namespace that a veth pair connects to this host. name is for "ip
// netns exec", and address is that of this host's end.
func otherHost(t *testing.T) (name, address string) {
	t.Helper()
	testenv.Need(t, "root", "ip")
	name = fmt.Sprintf("hf-e2e-%d", os.Getpid())
	ours, theirs := fmt.Sprintf("hfe%d", os.Getpid()), fmt.Sprintf("hft%d", os.Getpid())
	address = "198.18.77.1"
	makeNetwork(t, name)
	t.Cleanup(func() { deleteNetwork(t, name) })
	for _, args := range [][]string{
		{"link", "add", ours, "type", "veth", "peer", "name", theirs, "netns", name},
		{"address", "add", address + "/30", "dev", ours},
		{"link", "set", ours, "up"},
		{"-n", name, "address", "add", "198.18.77.2/30", "dev", theirs},
		{"-n", name, "link", "set", theirs, "up"},
		{"-n", name, "route", "add", "default", "via", address},
	} {
		if out, err := run(t, "", "ip", args...); err != nil {
			t.Fatalf("ip %s: %s", strings.Join(args, " "), out)
		}
	}
	return name, address
}

// queryUDP sends a packet and returns the response.
func queryUDP(t *testing.T, address string) (string, error) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "udp", address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return "", err
	}
	if _, err := conn.Write([]byte("ping")); err != nil {
		return "", err
	}
	buf := make([]byte, 100)
	count, err := conn.Read(buf)
	return string(buf[:count]), err
}

// portOfRule matches the ports of TestHostPorts, but not the same digits in the hash of a chain
// name.
var portOfRule = regexp.MustCompile(`\b1808[01]\b`)

func TestHostPorts(t *testing.T) {
	t.Parallel()
	cable, address := otherHost(t)
	n := startNode(t)
	in, err := instance.Open(n.root)
	if err != nil {
		t.Fatal(err)
	}
	udpEcho := n.importUDPEcho()
	fromOtherHost := func(url string) (string, error) {
		return run(t, "", "ip", "netns", "exec", cable, filepath.Join(binDir, "runtime", "demo"), "get", url)
	}
	n.write("web.yaml", servePod("web", "{containerPort: 8080, hostPort: 18080}", "{containerPort: 8080, hostPort: 18081, hostIP: 198.18.77.1}"))
	n.write("udp.yaml", strings.NewReplacer("holdfast.local/demo:latest", udpEcho, "      args: [serve]\n", "").
		Replace(servePod("udp", "{containerPort: 7, hostPort: 18080, protocol: UDP}")))
	n.write("client.yaml", strings.Replace(servePod("client"), "[serve]", "[sleep, forever]", 1))
	for _, pod := range []string{"web-edge-1", "udp-edge-1", "client-edge-1"} {
		n.running(pod)
	}

	hello := func(what string, query func() (string, error)) {
		t.Helper()
		n.eventually(what, func() error {
			out, err := query()
			if err == nil && !strings.Contains(out, "hello from web-edge-1") {
				err = errors.New("unexpected response")
			}
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	get := func(url string) func() (string, error) { return func() (string, error) { return fetch(t, url) } }
	fromPod := func(url string) func() (string, error) {
		return func() (string, error) { return n.tryKubectl("", "exec", "client-edge-1", "--", "/demo", "get", url) }
	}
	hello("from the host, over loopback", get("http://127.0.0.1:18080/"))
	hello("from the host, over an address", get("http://"+address+":18080/"))
	hello("from the host, over the bridge", get("http://"+in.Gateway().String()+":18080/"))
	hello("from another pod", fromPod("http://"+in.Gateway().String()+":18080/"))
	hello("from another pod, over another address", fromPod("http://"+address+":18080/"))
	hello("from the pod itself", func() (string, error) {
		return n.tryKubectl("", "exec", "web-edge-1", "--", "/demo", "get", "http://"+address+":18080/")
	})
	hello("from another machine", func() (string, error) { return fromOtherHost("http://" + address + ":18080/") })
	hello("hostIP: its address", get("http://"+address+":18081/"))
	hello("hostIP: its address from another machine", func() (string, error) { return fromOtherHost("http://" + address + ":18081/") })
	if out, err := fetch(t, "http://127.0.0.1:18081/"); err == nil {
		t.Errorf("a port bound to one address responds on another: %s", out)
	}
	for _, to := range []string{"127.0.0.1", address} {
		n.eventually("UDP over "+to, func() error {
			out, err := queryUDP(t, to+":18080")
			return errors.Join(err, containsAll(out, "udp-edge-1 ping"))
		})
	}

	// Another pod can use the port once the first pod is removed.
	n.remove("web.yaml")
	n.write("other.yaml", servePod("other", "{containerPort: 8080, hostPort: 18080}"))
	n.eventually("another pod has the port", func() error {
		out, err := fetch(t, "http://127.0.0.1:18080/")
		return errors.Join(err, containsAll(out, "hello from other-edge-1"))
	})
	n.remove("other.yaml")
	n.remove("udp.yaml")
	n.eventually("the host port rules are removed", func() error {
		for _, rule := range takeInventory(t).Rules {
			if portOfRule.MatchString(rule) {
				return errors.New(rule)
			}
		}
		return nil
	})
}

// TestHostPortOfTwoNodes requests one host port for pods on two nodes. The second pod waits until
// the first is removed.
func TestHostPortOfTwoNodes(t *testing.T) {
	t.Parallel()
	one, two := startNode(t), startNode(t)
	one.write("web.yaml", servePod("first", "{containerPort: 8080, hostPort: 18090}"))
	one.running("first-edge-1")
	two.write("web.yaml", servePod("second", "{containerPort: 8080, hostPort: 18090}"))
	in, err := instance.Open(one.root)
	if err != nil {
		t.Fatal(err)
	}
	two.eventually("the second node reports the port conflict", func() error {
		return containsAll(two.kubectl("get", "events"), "FailedCreatePodSandBox", "host TCP port 18090 is in use by a pod of another node on this host, "+in.ID)
	})
	one.eventually("the first pod keeps the port", func() error {
		out, err := fetch(t, "http://127.0.0.1:18090/")
		if err == nil && !strings.Contains(out, "hello from first") {
			t.Fatalf("the wrong pod responded: %s", out)
		}
		return err
	})
	// Remove the first pod along with its node.
	one.reboot()
	two.running("second-edge-1")
	two.eventually("the second pod has the port", func() error {
		out, err := fetch(t, "http://127.0.0.1:18090/")
		return errors.Join(err, containsAll(out, "hello from second"))
	})

	// A conflict with a listener on the host is reported.
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	port := l.Addr().(*net.TCPAddr).Port
	two.write("third.yaml", servePod("third", fmt.Sprintf("{containerPort: 8080, hostPort: %d}", port)))
	two.running("third-edge-1")
	two.eventually("a warning", func() error {
		return containsAll(two.kubectl("get", "events"), "HostPortConflict", fmt.Sprintf("e2e.test (process %d) listens on host TCP port %d", os.Getpid(), port))
	})
	api := two.report().API
	two.write("fourth.yaml", servePod("fourth", fmt.Sprintf("{containerPort: 8080, hostPort: %s}", api[strings.LastIndex(api, ":")+1:])))
	two.eventually("the node keeps its own port", func() error {
		return containsAll(two.kubectl("get", "events"), "is used by the node's API server or kubelet")
	})
}
