package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The addresses of an isolatedHost, from a range reserved for documentation.
const (
	hostAddress = "198.51.100.2"
	lanAddress  = "198.51.100.1"
)

// An isolatedHost is a host and its LAN: two network namespaces joined by a veth pair.
// The LAN is the host's default route and leads nowhere, so no packet leaves the
// machine. The host's resolver, on the LAN, resolves example.test to lanAddress.
type isolatedHost struct {
	host, lan netns
	// resolvConf is the resolv.conf of the host's nodes.
	resolvConf string
}

// A netns is the path of a network namespace.
type netns string

func newIsolatedHost(t *testing.T) *isolatedHost {
	t.Helper()
	needNode(t)
	testenv.Need(t, "ip", "nsenter", "iptables")
	id := strings.ToLower(rand.Text()[:8])
	host, lan := "hf-e2e-host-"+id, "hf-e2e-lan-"+id
	for _, name := range []string{host, lan} {
		makeNetwork(t, name)
		t.Cleanup(func() { deleteNetwork(t, name) })
	}
	w := &isolatedHost{host: netns("/run/netns/" + host), lan: netns("/run/netns/" + lan)}
	w.connect(t)

	// Not in t.TempDir, which only root can read: the DNS server drops its privileges.
	file, err := os.CreateTemp("", "holdfast-e2e-resolv-") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	w.resolvConf = file.Name()
	t.Cleanup(func() { _ = os.Remove(w.resolvConf) })
	if err := errors.Join(file.Chmod(0o644), file.Close()); err != nil {
		t.Fatal(err)
	}
	w.lan.serveDNS(t, lanAddress+":53", lanAddress)
	w.setResolver(t, lanAddress)
	return w
}

// connect creates the link between the host and its LAN.
func (w *isolatedHost) connect(t *testing.T) {
	t.Helper()
	w.host.run(t, "ip link add eth0 type veth peer name eth0 netns "+filepath.Base(string(w.lan)))
	w.lan.run(t, "ip address add "+lanAddress+"/24 dev eth0 && ip link set eth0 up")
	w.host.run(t, "ip address add "+hostAddress+"/24 dev eth0 && ip link set eth0 up && ip route add default via "+lanAddress)
}

func (w *isolatedHost) setResolver(t *testing.T, address string) {
	t.Helper()
	if err := os.WriteFile(w.resolvConf, []byte("nameserver "+address+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// newNode returns a node on the host that does not run yet. settings are lines of
// its configuration file.
func (w *isolatedHost) newNode(t *testing.T, settings ...string) *node {
	t.Helper()
	n := newNode(t)
	n.netns, n.flags = filepath.Base(string(w.host)), w.configFlags(t, settings...)
	return n
}

// configFlags adds the host's resolver to the settings.
func (w *isolatedHost) configFlags(t *testing.T, settings ...string) []string {
	t.Helper()
	return configFlags(t, append(settings, "kubelet: {resolvConf: "+w.resolvConf+"}")...)
}

// configFlags returns the flags for a configuration file with the given lines.
func configFlags(t *testing.T, settings ...string) []string {
	t.Helper()
	config := filepath.Join(t.TempDir(), "node.yaml")
	content := "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\n" + strings.Join(settings, "\n")
	if err := os.WriteFile(config, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
	return []string{"--config", config}
}

// startNode returns a node on the host that is ready.
func (w *isolatedHost) startNode(t *testing.T, settings ...string) *node {
	t.Helper()
	n := w.newNode(t, settings...)
	n.up()
	return n
}

// podNetns returns the network namespace of a running pod.
func (n *node) podNetns(pod *v1.Pod) netns {
	n.t.Helper()
	for _, pid := range cgroupPIDs(n.t, n.openInstance()) {
		proc := "/proc/" + strconv.Itoa(pid)
		if trie, _ := os.ReadFile(proc + "/net/fib_trie"); strings.Contains(strings.Join(strings.Fields(string(trie)), " "), " "+pod.Status.PodIP+" /32 host LOCAL") {
			return netns(proc + "/ns/net")
		}
	}
	n.t.Fatalf("no process of pod %s has the address %s", pod.Name, pod.Status.PodIP)
	return ""
}

// run runs a shell command in the namespace and returns its output.
func (ns netns) run(t *testing.T, command string) string {
	t.Helper()
	out, err := run(t, "", "nsenter", "--net="+string(ns), "sh", "-ec", command)
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return out
}

// do calls f on a thread in the namespace. Sockets that f opens stay in it.
func (ns netns) do(t *testing.T, f func() error) {
	t.Helper()
	if err := testenv.InNetNS(string(ns), f); err != nil {
		t.Fatal(err)
	}
}

// requestTimeout bounds one request. It is long, so that only a lost request fails.
const requestTimeout = 10 * time.Second

func (ns netns) dial(network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	conn, err := testenv.DialIn(string(ns))(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return conn, conn.SetDeadline(time.Now().Add(requestTimeout))
}

// get returns the body of an HTTP server's page, over a new connection.
func (ns netns) get(address string) (string, error) { return ns.getURL(address, "http://"+address+"/") }

// getURL requests a URL from the server at address, whatever its host.
func (ns netns) getURL(address, url string) (string, error) {
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return ns.dial("tcp", address) },
	}}
	response, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return string(body), err
}

// serves returns a check that the page at address contains the texts.
func (ns netns) serves(address string, texts ...string) func() error {
	return func() error {
		body, err := ns.get(address)
		if err != nil {
			return err
		}
		return containsAll(body, texts...)
	}
}

// serveHTTP answers on address with text and the client's address, until stop is
// called or the test ends.
func (ns netns) serveHTTP(t *testing.T, address, text string) (stop func()) {
	t.Helper()
	var listener net.Listener
	ns.do(t, func() (err error) {
		network := "tcp4"
		if strings.HasPrefix(address, "[") {
			network = "tcp6"
		}
		listener, err = net.Listen(network, address)
		return err
	})
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, text, r.RemoteAddr) })}
	go func() { _ = server.Serve(listener) }()
	stop = func() { _ = server.Close() }
	t.Cleanup(stop)
	return stop
}

// serveDNS runs a resolver that maps example.test, and nothing else, to answer.
func (ns netns) serveDNS(t *testing.T, address, answer string) {
	t.Helper()
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		response.RecursionAvailable = true
		if q := query.Question[0]; q.Name != "example.test." {
			response.Rcode = dns.RcodeNameError
		} else if q.Qtype == dns.TypeA {
			response.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(answer)}}
		}
		_ = w.WriteMsg(response)
	})
	udp, tcp := &dns.Server{Handler: handler}, &dns.Server{Handler: handler}
	ns.do(t, func() (err error) {
		if udp.PacketConn, err = net.ListenPacket("udp4", address); err == nil {
			tcp.Listener, err = net.Listen("tcp4", address)
		}
		return err
	})
	for _, server := range []*dns.Server{udp, tcp} {
		started := make(chan struct{})
		server.NotifyStartedFunc = func() { close(started) }
		go func() { _ = server.ActivateAndServe() }()
		<-started
		t.Cleanup(func() { _ = server.Shutdown() })
	}
}
