//go:build full

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// TestChartSources downloads charts from names that only the node knows, with each kind of credentials.
func TestChartSources(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t, fmt.Sprintf("dns: {hosts: {example.com: %[1]s, registry-1.docker.io: %[1]s}}", lanAddress))
	repository := n.repositoryOf(n.chartOf("text", "1.0.0", map[string]string{"templates/all.yaml": textTemplate}))
	chart := func(name, spec string) {
		n.write(name+".yaml", fmt.Sprintf("apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: %s}\nspec: {set: {text: installed}, %s}\n", name, spec))
	}
	installed := func(name string) { n.awaitOutput("kubectl get configmap "+name+" -o yaml", "text: installed") }

	n.subtest("a Service, with a password in the URL", func(t *testing.T) {
		w.lan.newServer(t, lanAddress+":8081", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if _, password, _ := req.BasicAuth(); password != registryPassword {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			repository.ServeHTTP(w, req)
		})).Start()
		// A short name means only a Service that a file or a chart defines.
		n.write("charts.yaml", "{apiVersion: v1, kind: Service, metadata: {name: charts}, spec: {ports: [{port: 8080}]}}")
		n.awaitOutput("kubectl get services", "charts")
		n.kubectlIn(`apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: charts, labels: {kubernetes.io/service-name: charts}}
addressType: IPv4
ports: [{name: "", port: 8081}]
endpoints: [{addresses: [`+lanAddress+`]}]
`, "apply", "-f", "-")
		for name, host := range map[string]string{"short": "charts", "full": "charts.default.svc.cluster.local"} {
			chart(name, fmt.Sprintf(`chart: text, repo: "http://%s:%s@%s:8080"`, registryUser, registryPassword, host))
			installed(name)
		}
	})

	n.subtest("a name in dns.hosts, with a client certificate", func(t *testing.T) {
		server := w.lan.newServer(t, lanAddress+":8443", repository)
		server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
		server.StartTLS()
		key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
		if err != nil {
			t.Fatal(err)
		}
		certificate := certificatePEM(server.Certificate().Raw)
		source := fmt.Sprintf(`chart: text, repoCA: %q, repo: "https://example.com:`, certificate)
		chart("private", source+`8444"`)
		n.awaitChartProblem("connection refused")
		chart("private", source+`8443"`)
		n.awaitChartProblem("certificate required")

		n.kubectl("create", "secret", "generic", "client", "--from-literal=tls.crt="+certificate,
			"--from-literal=tls.key="+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
		chart("private", source+`8443", authSecret: {name: client}`)
		installed("private")
	})

	n.subtest("Docker Hub gets its password", func(t *testing.T) {
		var authorized atomic.Bool
		w.lan.newServer(t, lanAddress+":80", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if _, password, _ := req.BasicAuth(); password == registryPassword {
				authorized.Store(true)
				http.NotFound(w, req)
				return
			}
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		})).Start()
		n.kubectl("create", "secret", "generic", "hub", "--from-literal=username="+registryUser, "--from-literal=password="+registryPassword)
		chart("hub", `chart: "oci://registry-1.docker.io/ann/text", version: 1.0.0, plainHTTP: true, authSecret: {name: hub}`)
		n.awaitChartProblem("cannot download the chart", "not found")
		if !authorized.Load() {
			t.Error("the registry has not received the password")
		}
		n.remove("hub.yaml")
	})
}

// TestStalledChartDownload has a registry that begins its response, and then sends nothing.
func TestStalledChartDownload(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	host.host.serveOn(t, "127.0.0.1:5000", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
		w.Header().Set("Content-Length", "1000")
		w.Header().Set("Docker-Content-Digest", "sha256:"+strings.Repeat("0", 64))
		if req.Method == http.MethodGet {
			w.(http.Flusher).Flush()
			<-req.Context().Done()
		}
	}))
	n := host.startNode(t)
	n.write("app.yaml", `{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: app},
  spec: {chart: "oci://127.0.0.1:5000/app", version: 1.0.0, plainHTTP: true}}`)
	n.awaitChartProblem("the server has sent nothing for 2m0s")
}
