//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/nodegroup"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// An ownClient is one of the node's clients, with a Service on the address to which it connects.
type ownClient struct {
	name, address, spec string
	// retry is a shell command that makes the client connect. Other clients retry automatically.
	retry string
	// connections counts what the Service's endpoint has accepted.
	connections atomic.Int64
}

// An ownClientsNode is a dual-stack node with the limited user "ci". All of its clients connect to ports of its host.
type ownClientsNode struct {
	*node
	host    netns
	clients []*ownClient
}

func startOwnClientsNode(t *testing.T, subnet int) *ownClientsNode {
	t.Helper()
	w := newIsolatedHost(t)
	password := filepath.Join(t.TempDir(), "password")
	testkit.WriteFile(t, password, "secret")
	restic := "[" + hostAddress6 + "]:8106"
	n := &ownClientsNode{host: w.host, clients: []*ownClient{
		{name: "manifests", address: "127.0.0.1:8101", spec: "type: LoadBalancer, ports: [{port: 8101}]"},
		{name: "git", address: "127.0.0.2:30102", spec: "type: NodePort, ports: [{port: 80, nodePort: 30102}]", retry: "holdfast sources fetch"},
		{name: "images", address: hostAddress + ":8103", spec: "type: LoadBalancer, ports: [{port: 8103}]"},
		{name: "charts", address: lanAddress + ":8104", spec: "externalIPs: [" + lanAddress + "], ports: [{port: 8104}]"},
		{name: "notifications", address: "127.0.0.1:8105", spec: "type: LoadBalancer, ports: [{port: 8105}]", retry: "holdfast notify test"},
		{
			name: "backups", address: restic, spec: "type: LoadBalancer, ipFamilies: [IPv6], ports: [{port: 8106}]",
			retry: "timeout 5 holdfast restic snapshots",
		},
	}}
	n.node = w.startNode(t, append(w.addIPv6(t, subnet),
		"manifestURL: {url: 'http://127.0.0.1:8101/pods', period: 1s}",
		"manifestRepository: {url: 'http://127.0.0.2:30102/node.git'}",
		"notifications: {urls: ['generic+http://127.0.0.1:8105/']}",
		fmt.Sprintf("backups: {repository: 'rest:http://%s/', passwordFile: %s}", restic, password),
	)...)
	n.kubectl("create", "rolebinding", "ci", "--clusterrole=edit", "--user=ci")
	n.awaitOutput("kubectl --as=ci auth can-i create services", "yes")

	for i, c := range n.clients {
		n.serveEndpoint(c, 9000+i)
	}
	return n
}

// serveEndpoint gives a client's Service an endpoint on the host, which counts and closes connections.
func (n *ownClientsNode) serveEndpoint(c *ownClient, port int) {
	family, address := "IPv4", hostAddress
	if strings.HasPrefix(c.address, "[") {
		family, address = "IPv6", hostAddress6
	}
	var listener net.Listener
	n.host.do(n.t, func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(address, strconv.Itoa(port)))
		return err
	})
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			c.connections.Add(1)
			_ = conn.Close()
		}
	})
	n.t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
	})
	n.kubectlIn(fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s, labels: {kubernetes.io/service-name: %[1]s}},
  addressType: %s, ports: [{name: "", port: %d}], endpoints: [{addresses: [%q]}]}`, c.name, family, port, address), "create", "-f", "-")
}

func (c *ownClient) service() string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {%s}}\n", c.name, c.spec)
}

// requestImageAndChart makes the node pull an image and a chart that it has not tried yet.
func (n *ownClientsNode) requestImageAndChart(name string) {
	n.kubectl("run", name, "--image", hostAddress+":8103/"+name+":1")
	n.write(name+".yaml", fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {chart: 'http://%s:8104/%[1]s.tgz'}}", name, lanAddress))
}

// retryUntil makes a client connect until check succeeds. The endpoints speak no protocol, so each attempt fails.
func (n *ownClientsNode) retryUntil(c *ownClient, what string, check func() error) {
	n.t.Helper()
	n.eventually(c.name+": "+what, func() error {
		if c.retry != "" && check() != nil {
			_, _ = n.shell(c.retry)
		}
		return check()
	})
}

// wantAllAnswer waits until each client has made a new connection to its Service.
func (n *ownClientsNode) wantAllAnswer(round string) {
	n.t.Helper()
	for _, c := range n.clients {
		c.connections.Store(0)
	}
	n.requestImageAndChart(round)
	for _, c := range n.clients {
		n.retryUntil(c, "the node reaches the Service", func() error {
			if c.connections.Load() == 0 {
				return errors.New("no connection")
			}
			return nil
		})
	}
}

// wantAllBypassed waits until each client has tried to connect, and checks that none has reached its Service.
func (n *ownClientsNode) wantAllBypassed(round string) {
	n.t.Helper()
	n.requestImageAndChart(round)
	for _, c := range n.clients {
		n.retryUntil(c, "the node says why its request fails", func() error {
			_, err := n.problemOf(health.ServicePortUntrusted, c.name)
			return err
		})
		if got := c.connections.Load(); got > 0 {
			n.t.Errorf("%s: the user's Service got %d connections of the node", c.name, got)
		}
	}
}

func TestLimitedUsersDoNotAnswerTheNode(t *testing.T) {
	t.Parallel()
	n := startOwnClientsNode(t, 41)
	for _, c := range n.clients {
		n.kubectlIn(c.service(), "--as=ci", "create", "-f", "-")
	}
	n.wantAllBypassed("first")

	n.subtest("while the agent is stopped, and after its restart", func(*testing.T) {
		n.stopAgent()
		for _, c := range n.clients {
			_, _ = n.shell(c.retry) // wantAllBypassed checks the result
		}
		n.up()
		n.wantAllBypassed("second")
	})

	n.subtest("the host's other programs reach the Services", func(t *testing.T) {
		for _, c := range n.clients {
			conn, err := n.host.dial("tcp", c.address)
			testkit.Must(t, err)
			testkit.Must(t, conn.Close())
			testkit.Until(t, c.name+" gets the connection", func() bool { return c.connections.Load() == 1 })
		}
	})

	n.subtest("containers are not in the node's group", func(t *testing.T) {
		n.kubectlIn(backendPod("web", "web", ""), "create", "-f", "-")
		n.kubectl("wait", "--for=condition=Ready", "--timeout", waitTimeout.String(), "pod/web")
		_, groups, found := strings.Cut(n.demo("web", "cat", "/proc/1/status"), "Groups:")
		if groups, _, _ = strings.Cut(groups, "\n"); !found || strings.Contains(groups, strconv.Itoa(nodegroup.GID)) {
			t.Errorf("got the groups %s", groups)
		}
	})

	n.subtest("the dashboard avoids published ports", func(*testing.T) {
		out, _ := n.try("dashboard", "--port", "8101")
		n.contains(out, "has published that port")

		// This Service lets connections through to a listener, but only until it gets an endpoint.
		n.kubectlIn("{apiVersion: v1, kind: Service, metadata: {name: trap}, spec: {type: LoadBalancer, ports: [{port: 20000}]}}",
			"--as=ci", "create", "-f", "-")
		n.eventually("the Service is published", n.hasIngress("trap", hostAddress))
		out, _ = n.try("dashboard", "--port", "20000")
		n.contains(out, "has published that port")
	})

	n.subtest("the owner trusts the Services", func(*testing.T) {
		for _, c := range n.clients {
			n.repair(health.ServicePortUntrusted, c.name)
		}
		n.wantAllAnswer("third")
	})
}

// TestOwnersServicesAnswerTheNode has the honest cases. It also passes with releases that have no guard.
func TestOwnersServicesAnswerTheNode(t *testing.T) {
	t.Parallel()
	n := startOwnClientsNode(t, 42)
	for i, c := range n.clients {
		switch i % 3 {
		case 0:
			n.write(c.name+".yaml", c.service())
		case 1:
			n.write(c.name+".yaml", n.inlineChart(c.name, c.service()))
		default:
			n.kubectlIn(c.service(), "apply", "-f", "-")
		}
		n.awaitOutput("kubectl get service "+c.name, c.name+"   ")
	}
	n.wantAllAnswer("first")

	t.Log("a limited user makes changes that choose no port")
	for _, c := range n.clients {
		n.kubectl("--as=ci", "label", "service", c.name, "team=web")
		n.kubectl("--as=ci", "patch", "service", c.name, "-p", `{"spec": {"publishNotReadyAddresses": true}}`)
		n.kubectlIn(c.service(), "--as=ci", "apply", "-f", "-")
	}
	n.stopAgent()
	n.up()
	n.wantAllAnswer("second")
	if p, err := n.problemOf(health.ServicePortUntrusted, ""); err == nil {
		t.Errorf("got %s", p)
	}
}
