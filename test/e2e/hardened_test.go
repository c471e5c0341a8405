//go:build full

package e2e

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
)

const restrictedPod = `{apiVersion: v1, kind: Pod, metadata: {name: confined}, spec: {
  securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}},
  containers: [{name: main, image: holdfast.local/demo:latest, args: [serve],
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}]}}`

func TestHardenedProfile(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t, "security: {profile: hardened}")
	n.eventually("a restricted pod is admitted", func() error {
		_, err := n.tryKubectl(restrictedPod, "apply", "-f", "-")
		return err
	})
	n.write("static.yaml", backendPod("static", "static", ""))
	before := containers(n.running("confined")) + containers(n.running("static-"+n.name))
	kubeletPort, err := strconv.Atoi(n.kubectl("get", "node", n.name, "-o", "jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}"))
	if err != nil {
		t.Fatal(err)
	}
	kubelet := fmt.Sprint("127.0.0.1:", kubeletPort)

	n.subtest("admission", func(t *testing.T) {
		for manifest, want := range map[string]string{
			backendPod("root", "root", ""): `violates PodSecurity "restricted`,
			"{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}], externalIPs: [192.0.2.7]}}": "external IPs",
		} {
			if out, err := n.tryKubectl(manifest, "apply", "-f", "-"); err == nil || !strings.Contains(out, want) {
				t.Errorf("got %v: %s; want %s", err, out, want)
			}
		}
	})
	n.subtest("kubelet settings", func(t *testing.T) {
		if err := containsAll(n.kubectl("get", "--raw", "/api/v1/nodes/"+n.name+"/proxy/configz"), `"seccompDefault":true`, `"podPidsLimit":4096`); err != nil {
			t.Error(err)
		}
	})
	n.subtest("encryption and audit log", func(*testing.T) {
		n.kubectl("create", "secret", "generic", "audited", "--from-literal", "password="+apiPassword)
		n.eventually("the request is recorded", func() error {
			return containsAll(read(n.t, filepath.Join(n.root, "logs", "audit.log")), `"resource":"secrets","namespace":"default","name":"audited"`)
		})
		if files := withPasswords(n.t, filepath.Join(n.root, "etcd"), filepath.Join(n.root, "logs")); len(files) > 0 {
			n.t.Errorf("the password is in %v", files)
		}
	})
	n.subtest("cipher suites", func(t *testing.T) {
		for _, address := range []string{strings.TrimPrefix(n.report().API, "https://"), kubelet} {
			for suite, want := range map[uint16]bool{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384: true, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA: false} {
				conn, err := w.host.dial("tcp", address)
				if err != nil {
					t.Fatal(err)
				}
				err = tls.Client(conn, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}}).Handshake()
				if _ = conn.Close(); (err == nil) != want {
					t.Errorf("%s with %s: got %v, want accepted: %t", address, tls.CipherSuiteName(suite), err, want)
				}
			}
		}
	})

	// accepts reports how many of the API and the kubelet accept a kubeconfig.
	accepts := func(kubeconfig string) (count int) {
		config, err := clientcmd.LoadFromFile(kubeconfig)
		if err != nil {
			n.t.Fatal(err)
		}
		for server, path := range map[string]string{config.Clusters["holdfast"].Server: "/api", "https://" + kubelet: "/pods"} {
			if _, err := n.run("", kubectlBin, "--kubeconfig", kubeconfig, "--server", server, "get", "--raw", path); err == nil {
				count++
			}
		}
		return count
	}
	current := filepath.Join(n.root, "admin.kubeconfig")
	leak := func(t *testing.T) string {
		leaked := filepath.Join(t.TempDir(), "kubeconfig")
		if err := os.WriteFile(leaked, readBytes(t, current), 0o600); err != nil {
			t.Fatal(err)
		}
		if accepts(leaked) != 2 {
			t.Fatal("the copy does not work")
		}
		return leaked
	}
	n.subtest("the administrator's certificate leaks", func(t *testing.T) {
		first := leak(t)
		n.holdfast("kubeconfig", "--replace-admin")
		if accepts(first) != 0 {
			t.Error("the leaked certificate is accepted")
		}
		second := leak(t)
		kill(t, n.report().PID)
		n.holdfast("kubeconfig", "--replace-admin")
		n.up()
		if accepts(first)+accepts(second) != 0 || accepts(current) != 2 {
			t.Error("after a replacement while the agent was stopped, want only the new certificate accepted")
		}
		if after := containers(n.running("confined")) + containers(n.running("static-"+n.name)); after != before {
			t.Errorf("containers were restarted:\n%s\nwere:\n%s", after, before)
		}
	})
}
