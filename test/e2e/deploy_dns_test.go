//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/test/faults/hang"
)

// lookup sends a question such as "example.test. A" to a resolver. It returns the
// sorted data of the answers, or the response code if there are none.
func (ns netns) lookup(network, resolver, question string) (string, error) {
	conn, err := ns.dial(network, resolver+":53")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	name, qtype, _ := strings.Cut(question, " ")
	response, _, err := (&dns.Client{Timeout: requestTimeout}).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.StringToType[qtype]), &dns.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	if len(response.Answer) == 0 {
		return dns.RcodeToString[response.Rcode], nil
	}
	var data []string
	for _, rr := range response.Answer {
		data = append(data, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	slices.Sort(data)
	return strings.Join(data, ","), nil
}

// resolves returns a check that a question has an answer, over UDP and TCP.
func (ns netns) resolves(resolver, question, want string) func() error {
	return func() error {
		for _, network := range []string{"udp", "tcp"} {
			if got, err := ns.lookup(network, resolver, question); err != nil || got != want {
				return fmt.Errorf("%s over %s: got %q, %v; want %q", question, network, got, err, want) //nolint:errorlint // err may be nil
			}
		}
		return nil
	}
}

// dnsPID waits until exactly one DNS server runs, and returns its process ID.
func dnsPID(n *node) (pid int) {
	n.t.Helper()
	n.eventually("one DNS server runs", func() error {
		pids := pidsOf(n.t, n.openInstance().DNSDir())
		if len(pids) != 1 {
			return fmt.Errorf("processes %v", pids)
		}
		pid = pids[0]
		return nil
	})
	return pid
}

func TestDNS(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	w.host.serveDNS(t, "0.0.0.0:53", "192.0.2.53") // like a Pi-hole
	n := w.newNode(t)
	binary := filepath.Join(n.linkRuntime(), "holdfast-dns")
	n.up()
	n.importBusybox()
	n.kubectlIn(backendPod("db-0", "db", "hostname: db-0, subdomain: db,"), "apply", "-f", "-")
	n.kubectl("run", "shell", "--image", busyboxImage, "--overrides", `{"spec":{"terminationGracePeriodSeconds":1}}`, "--", "sleep", "1d")
	ip := n.applyService("web", "selector: {app: db}, ports: [{name: http, port: 80, targetPort: 8080}]")
	n.applyService("db", "selector: {app: db}, clusterIP: None, ports: [{name: sql, port: 8080}]")
	n.applyService("alias", "type: ExternalName, externalName: example.test")
	podIP := n.running("db-0").Status.PodIP
	pod, resolver := n.podNetns(n.running("shell")), n.openInstance().Gateway().String()
	const suffix = ".default.svc.cluster.local."
	web := pod.resolves(resolver, "web"+suffix+" A", ip)

	n.subtest("records", func(*testing.T) {
		reverse, _ := dns.ReverseAddr(ip)
		for question, want := range map[string]string{
			"web" + suffix + " A":              ip,
			"web" + suffix + " AAAA":           "NOERROR",
			"_http._tcp.web" + suffix + " SRV": "0 100 80 web" + suffix,
			reverse + " PTR":                   "web" + suffix,
			"db" + suffix + " A":               podIP,
			"db-0.db" + suffix + " A":          podIP,
			"_sql._tcp.db" + suffix + " SRV":   "0 100 8080 db-0.db" + suffix,
			"alias" + suffix + " A":            lanAddress + ",example.test.",
			"missing" + suffix + " A":          "NXDOMAIN",
			"example.test. A":                  lanAddress,
		} {
			n.eventually(question, pod.resolves(resolver, question, want))
		}
	})
	n.subtest("a pod uses short names", func(*testing.T) {
		n.eventually("wget by Service name", func() error {
			out, _ := n.tryKubectl("", "exec", "shell", "--", "wget", "-qO-", "http://web")
			return containsAll(out, "hello from db-0")
		})
	})
	n.subtest("pod on the host network", func(*testing.T) {
		n.kubectl("run", "on-host", "--image", busyboxImage, "--overrides", `{"spec":{"terminationGracePeriodSeconds":1,"hostNetwork":true,"dnsPolicy":"ClusterFirstWithHostNet"}}`, "--", "sleep", "1d")
		n.eventually("wget by Service name", func() error {
			out, _ := n.tryKubectl("", "exec", "on-host", "--", "wget", "-qO-", "http://web.default")
			return containsAll(out, "hello from db-0")
		})
	})
	n.subtest("other clients get the host's resolver", func(*testing.T) {
		n.eventually("from the LAN", w.lan.resolves(hostAddress, "web"+suffix+" A", "NXDOMAIN"))
	})
	n.subtest("the host's resolver changes", func(t *testing.T) {
		w.setResolver(t, "127.0.0.1")
		if err := pod.resolves(resolver, "example.test. A", "192.0.2.53")(); err != nil {
			t.Error(err)
		}
	})
	n.subtest("the server is small and unprivileged", func(t *testing.T) {
		for range 1000 {
			if err := web(); err != nil {
				t.Fatal(err)
			}
		}
		status := read(t, fmt.Sprintf("/proc/%d/status", dnsPID(n)))
		peak, _ := strconv.Atoi(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindStringSubmatch(status)[1])
		t.Logf("peak resident memory: %d KiB", peak)
		if peak > 10<<10 || !strings.Contains(status, "Uid:\t65534\t65534\t65534") {
			t.Errorf("want at most 10 MiB and the user nobody:\n%s", status)
		}
	})
	n.subtest("the server crashes", func(t *testing.T) {
		kill(t, dnsPID(n))
		n.eventually("names resolve again", web)
	})
	n.subtest("the agent crashes and is upgraded", func(t *testing.T) {
		pid := dnsPID(n)
		withoutFailure(t, web, func() {
			kill(t, n.report().PID)
			n.up()
			if got := dnsPID(n); got != pid {
				t.Errorf("an unchanged server was replaced: process %d, was %d", got, pid)
			}
			kill(t, n.report().PID)
			content := read(t, binary) + "another version"
			if err := os.Remove(binary); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(binary, []byte(content), 0o755); err != nil {
				t.Fatal(err)
			}
			n.up()
			if dnsPID(n) == pid {
				t.Error("the server was not replaced")
			}
		})
	})
	n.subtest("the server hangs", func(t *testing.T) {
		hang.Process(t, dnsPID(n))
		n.eventually("names resolve again", web)
	})
	n.subtest("the server cannot start", func(t *testing.T) {
		if err := os.Chmod(binary, 0o644); err != nil {
			t.Fatal(err)
		}
		kill(t, dnsPID(n))
		n.eventually("the problem is reported", n.hasProblem("DNS server", "permission denied"))
		if err := os.Chmod(binary, 0o755); err != nil {
			t.Fatal(err)
		}
		n.eventually("names resolve again", web)
	})
	n.holdfast("down")
	if pids := pidsOf(t, n.openInstance().DNSDir()); len(pids) > 0 {
		t.Errorf("DNS servers after down: %v", pids)
	}
}
