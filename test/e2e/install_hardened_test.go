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

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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
	n.subtest("the first example", func(t *testing.T) {
		n.write("hello.yaml", read(t, "../../examples/hello.yaml"))
		n.eventually("it serves", w.host.serves("127.0.0.1:8000", "hello from hello-"))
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

// TestEditsKeepPodsThatCannotBeReplaced makes edits whose new pod could not start after the old pod has stopped.
func TestEditsKeepPodsThatCannotBeReplaced(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/table", "")
	n := newIsolatedHost(t).startNode(t, "restartOnChange: true")
	db := func(name, container, data string) string {
		return atOnce(demoWorkload("Deployment", name, "", demoImage, "serve", mountsData+", "+container, data))
	}
	cpu := func(amount string) string { return "resources: {limits: {cpu: " + amount + "}}" }
	original := db("db", "", mountsClaim("db")) + claimOf("db", "4Mi")
	n.write("db.yaml", original)
	n.write("other.yaml", db("other", cpu("100m"), hostData(dir)))
	before := n.waitForApp("db")
	n.waitForApp("other")
	wantUntouched := func() {
		n.t.Helper()
		if got := n.waitForApp("db"); got != before {
			n.t.Errorf("got the containers %s, want %s", got, before)
		}
	}

	n.subtest("it would not fit", func(*testing.T) {
		allCPUs := n.kubectl("get", "node", n.name, "-o", "jsonpath={.status.allocatable.cpu}")
		n.write("db.yaml", db("db", cpu(allCPUs), mountsClaim("db"))+claimOf("db", "4Mi"))
		n.awaitState("db", "Held", "Insufficient cpu")
		wantUntouched()
	})
	n.subtest("its new claim would get no volume", func(*testing.T) {
		more := strings.Replace(original, "volumes: [", "volumes: [{name: more, persistentVolumeClaim: {claimName: more}}, ", 1)
		n.write("db.yaml", more+strings.Replace(claimOf("more", "4Mi"), "accessModes", "storageClassName: typo, accessModes", 1))
		n.awaitState("db", "Held", "persistent volumes")
		wantUntouched()
	})
	n.subtest("it would wait for data", func(*testing.T) {
		n.write("db.yaml", db("db", "", hostData(dir))+claimOf("db", "4Mi"))
		n.awaitState("db", "Held", "Deployment default/other runs the same program on the files in hostPath "+dir)
		wantUntouched()
	})
	n.subtest("it would not be admitted", func(t *testing.T) {
		n.write("db.yaml", original)
		n.awaitState("db", "Good", "")
		writeFile(t, n.flags[1], read(t, n.flags[1])+"\nsecurity: {profile: hardened}")
		n.holdfast("restart")
		for _, name := range []string{"db", "other"} {
			n.wantOutput(n.awaitProblem(health.WouldNotRestart, name).Message, "violates PodSecurity")
		}

		n.fails("holdfast restart db", "violates PodSecurity")
		n.holdfast("pause", "db")
		n.fails("holdfast restart db", "violates PodSecurity")
		n.holdfast("resume", "db")
		edited := db("db", "env: [{name: TITLE, value: edited}]", mountsClaim("db")) + claimOf("db", "4Mi")
		n.write("db.yaml", edited)
		n.awaitState("db", "Held", "violates PodSecurity")
		wantUntouched()

		n.write("db.yaml", edited+"---\n{apiVersion: v1, kind: Namespace, metadata: {name: default, labels: {pod-security.kubernetes.io/enforce: baseline}}}\n")
		n.waitForApp("db", "edited")
	})
}
