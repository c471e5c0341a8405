//go:build full

package e2e

import (
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// shopChart has a generated password, claims of both kinds, and hooks.
var shopChart = map[string]string{
	"Chart.yaml":  "{apiVersion: v2, name: shop, version: 1.0.0}",
	"values.yaml": "{greeting: default, image: 'holdfast.local/demo:latest', uploads: true}",
	"templates/all.yaml": `{{- $old := lookup "v1" "Secret" .Release.Namespace "shop" }}
{{- $claim := "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}" }}
apiVersion: v1
kind: Secret
metadata: {name: shop}
data: {password: {{ if $old }}{{ $old.data.password }}{{ else }}{{ randAlpha 20 | b64enc }}{{ end }} }
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data: {greeting: {{ quote .Values.greeting }} }
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: NodePort, selector: {app: db}, ports: [{port: 8080}]}
{{- if .Values.uploads }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads}
spec: {{ $claim }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: c, image: {{ quote .Values.image }}, imagePullPolicy: Never, args: [serve]}]
      {{- if .Values.uploads }}
      volumes: [{name: v, persistentVolumeClaim: {claimName: uploads}}]
      {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {{ $claim }} }]
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: hook, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {{ $claim }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: setup, annotations: {helm.sh/hook: post-install}}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: c, image: "holdfast.local/demo:latest", args: [echo, done]}]}
`,
}

// serveWithPassword serves HTTPS on the namespace's loopback, to clients with the registry's
// password. It also returns its CA.
func (ns netns) serveWithPassword(t *testing.T, handler http.Handler) (server *httptest.Server, ca string) {
	t.Helper()
	server = &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if user, password, _ := req.BasicAuth(); user != registryUser || password != registryPassword {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			http.Error(w, "wrong password", http.StatusUnauthorized)
			return
		}
		handler.ServeHTTP(w, req)
	})}}
	ns.do(t, func() (err error) {
		server.Listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	server.StartTLS()
	t.Cleanup(server.Close)
	return server, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
}

// TestHelmChart takes a HelmChart file through its whole life, on a node that rolls nothing back by itself.
func TestHelmChart(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t, "automaticRollback: false")
	source := t.TempDir()
	for name, text := range shopChart {
		path := filepath.Join(source, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	archive := n.packageChart(source)
	n.holdfast("helm", "repo", "index", filepath.Dir(archive))
	repo, ca := w.host.serveWithPassword(t, http.FileServer(http.Dir(filepath.Dir(archive))))

	const head = "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: shop, namespace: kube-system}\nspec:\n  targetNamespace: shop\n  createNamespace: true\n"
	chart := head + fmt.Sprintf("  chart: shop\n  repo: %s\n  repoCA: %q\n  authSecret: {name: repo}\n  valuesContent: 'greeting: chart'\n", repo.URL, ca)
	secret := func(name, data string) {
		n.write(name+".yaml", "{apiVersion: v1, kind: Secret, metadata: {name: "+name+", namespace: kube-system}, stringData: {"+data+"}}")
	}
	deployed := func(revision int, greeting string) {
		n.t.Helper()
		n.awaitOutput("helm list -n shop -o json", fmt.Sprintf(`"revision":"%d"`, revision), `"status":"deployed"`)
		n.awaitOutput("kubectl -n shop get configmap shop -o yaml", "greeting: "+greeting)
		n.awaitChartProblem()
	}
	state := func() string {
		return n.kubectl("-n", "shop", "get", "secret/shop", "service/shop", "-o", "jsonpath={.items[*].data} {.items[*].spec.clusterIP} {..nodePort}") +
			n.kubectl("-n", "shop", "get", "pvc", "-o", "jsonpath={.items[*].metadata.uid} {..deletionTimestamp}")
	}
	var before string
	unchanged := func() {
		n.t.Helper()
		if got := state(); got != before {
			n.t.Errorf("password, addresses and claims:\ngot  %s\nwant %s", got, before)
		}
	}
	run := func(name string, f func()) {
		if !t.Failed() {
			n.subtest(name, func(*testing.T) { f() })
		}
	}

	run("installation from a repository with a password", func() {
		secret("repo", "username: ann, password: wrong")
		n.write("shop.yaml", chart)
		n.awaitChartProblem("shop.yaml:7", "cannot download the chart", "401")
		secret("repo", "username: "+registryUser+", password: "+registryPassword)
		deployed(1, "chart")
		n.awaitOutput("kubectl -n shop logs job/setup", "done")
		n.kubectl("-n", "shop", "rollout", "status", "statefulset/db")
		n.kubectl("-n", "shop", "exec", "db-0", "--", "/demo", "write", "/data/note", "rows")
		n.holdfast("check", filepath.Join(n.root, "manifests"))
		n.holdfast("diff")
		before = state()
		repo.Close() // the rest needs no network
	})
	run("upgrades by a HelmChartConfig and its Secret", func() {
		secret("values", "a: 'greeting: first'")
		n.write("config.yaml", "{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: shop, namespace: kube-system}, spec: {valuesSecrets: [{name: values, keys: [a]}]}}")
		deployed(2, "first")
		secret("values", "a: 'greeting: second'")
		deployed(3, "second")
		unchanged()
	})
	unchecked := annotated(chart, `holdfast.dev/preflight: "false"`)
	run("a failed upgrade waits for the owner", func() {
		n.awaitState("shop", "Good", "")
		n.write("shop.yaml", unchecked+"  timeout: 5s\n  set: {image: 'holdfast.local/absent:1', greeting: broken}\n")
		n.waitForFileProblem(health.RolloutFailed, "shop.yaml", "not ready after 5s")
		n.holdfast("rollback", "shop.yaml")
		n.awaitState("shop", "RolledBack", "")
		n.awaitOutput("diff", "UPDATE", "HelmChart kube-system/shop", "rolled back")
		n.stopAgent()
		n.up()
		n.awaitState("shop", "RolledBack", "not ready after 5s")
		n.write("shop.yaml", chart)
		deployed(5, "second")
		unchanged()
	})
	run("a crash during an upgrade", func() {
		n.write("shop.yaml", unchecked+"  set: {image: 'holdfast.local/absent:1', greeting: interrupted}\n")
		n.awaitOutput("kubectl -n shop get configmap shop -o yaml", "interrupted")
		kill(n.t, n.report().PID)
		n.write("shop.yaml", chart)
		n.up()
		deployed(7, "second")
	})
	run("an upgrade that drops a claim retains it", func() {
		n.write("shop.yaml", chart+"  set: {uploads: 'false', greeting: 'a,b'}\n")
		deployed(8, "a,b")
		unchanged()
	})
	run("removal and return", func() {
		n.remove("shop.yaml")
		n.awaitOutput("helm list -n shop -o json", `"status":"uninstalled"`)
		n.awaitOutput("kubectl -n shop get deployments,statefulsets,services", "No resources found")
		n.write("shop.yaml", head+"  chartContent: "+base64.StdEncoding.EncodeToString(readBytes(n.t, archive))+"\n")
		deployed(10, "second")
		n.awaitOutput("kubectl -n shop exec db-0 -- /demo cat /data/note", "rows")
		unchanged()
	})
}
