//go:build full

package e2e

import (
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// k3sExport is what kubectl prints on k3s for a Secret and a HelmChart that are in no file.
const k3sExport = `apiVersion: v1
items:
- apiVersion: v1
  data:
    password: b2xk
  kind: Secret
  metadata:
    creationTimestamp: "2026-03-01T10:00:00Z"
    name: myapp
    namespace: default
    resourceVersion: "812"
    uid: 0b0f6a52-5a0c-4f0e-8a57-3f1c1f3f7a01
  type: Opaque
- apiVersion: helm.cattle.io/v1
  kind: HelmChart
  metadata:
    annotations:
      helmcharts.cattle.io/managed-by: helm-controller
      kubectl.kubernetes.io/last-applied-configuration: |
        {"apiVersion":"helm.cattle.io/v1","kind":"HelmChart","metadata":{"name":"wiki","namespace":"default"}}
    creationTimestamp: "2026-03-01T10:00:00Z"
    finalizers:
    - wrangler.cattle.io/on-helm-chart-remove
    generation: 2
    name: wiki
    namespace: default
    resourceVersion: "907"
    uid: 0b0f6a52-5a0c-4f0e-8a57-3f1c1f3f7a02
  spec:
    chartContent: %s
    driver: secret
    failurePolicy: reinstall
    forceConflicts: true
    serverSide: auto
    set:
      text: a\.b,c
  status:
    conditions:
    - message: Applying HelmChart using Job default/helm-install-wiki
      reason: Job created
      status: "True"
      type: JobCreated
    - status: "False"
      type: Failed
    jobName: helm-install-wiki
kind: List
metadata:
  resourceVersion: ""
`

// myappTemplate has the claim that the page fills, and needs the exported Secret and a private image.
const myappTemplate = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: myapp}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: myapp}
spec:
  selector: {matchLabels: {app: myapp}}
  template:
    metadata: {labels: {app: myapp}}
    spec:
      containers:
      - {name: c, image: "registry.example/app:1", args: [serve], envFrom: [{secretRef: {name: myapp}}], volumeMounts: [{name: v, mountPath: /data}]}
      volumes: [{name: v, persistentVolumeClaim: {claimName: myapp}}]
`

// textTemplate shows a value in a ConfigMap with the name of the release.
const textTemplate = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Release.Name }}\ndata:\n  text: {{ quote .Values.text }}\n"

const middlewareCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: middlewares.traefik.io}
spec:
  group: traefik.io
  scope: Namespaced
  names: {kind: Middleware, plural: middlewares}
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`

// newServer returns a server in the namespace that has not been started.
func (ns netns) newServer(t *testing.T, address string, handler http.Handler) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Config: &http.Server{Handler: handler}}
	ns.do(t, func() (err error) {
		server.Listener, err = net.Listen("tcp", address)
		return err
	})
	t.Cleanup(server.Close)
	return server
}

func certificatePEM(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// TestFromK3s runs the commands of docs/install/from-k3s.md on a tree as k3s leaves it. Scripts stand in
// for k3s's programs, and a small chart for Traefik's. Afterwards nothing may depend on k3s's directories.
func TestFromK3s(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	host := t.TempDir()
	content := func(name, template string) string {
		return base64.StdEncoding.EncodeToString(readBytes(t, n.chartOf(name, "1.0.0", map[string]string{"templates/all.yaml": template})))
	}

	images := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	for _, name := range []string{"app", "listed"} {
		for _, req := range pushes(t, name, "1", demoArchive(t, "example.com/"+name+":1")) {
			images.ServeHTTP(httptest.NewRecorder(), req)
		}
	}
	mirror, ca := w.host.serveWithPassword(t, images)

	example := read(t, "../../examples/k3s/traefik.yaml")
	version := regexp.MustCompile(`(?m)^  version: (\S+)`).FindStringSubmatch(example)[1]
	traefik := n.chartOf("traefik", version, map[string]string{"templates/all.yaml": textTemplate, "crds/middleware.yaml": middlewareCRD})
	charts := w.host.newServer(t, "127.0.0.1:0", n.repositoryOf(traefik))
	charts.Start()

	const head = "apiVersion: helm.cattle.io/v1\nkind: %s\nmetadata: {name: %s, namespace: kube-system}\nspec:\n  %s\n"
	const k3s = "var/lib/rancher/k3s/"
	writeTree(t, host, map[string]string{
		k3s + "server/manifests/coredns.yaml": "{apiVersion: v1, kind: ServiceAccount, metadata: {name: coredns, namespace: kube-system}}",
		k3s + "server/manifests/traefik.yaml": fmt.Sprintf(head, "HelmChart", "traefik", "chart: https://%{KUBERNETES_API}%/static/charts/traefik-39.0.7.tgz"),
		k3s + "server/manifests/myapp.yaml":   fmt.Sprintf(head, "HelmChart", "myapp", "targetNamespace: default\n  chartContent: "+content("myapp", myappTemplate)),
		k3s + "server/manifests/traefik-config.yaml": fmt.Sprintf(head, "HelmChartConfig", "traefik", "valuesContent: 'text: configured'") +
			"---\napiVersion: traefik.io/v1alpha1\nkind: Middleware\nmetadata: {name: compress, namespace: default}\nspec: {compress: {}}\n",
		k3s + "storage/pvc-6f1d_default_myapp/note":          "moved\n",
		k3s + "agent/images/.cache.json":                     "{}",
		k3s + "agent/images/k3s-airgap-images-amd64.tar.zst": "k3s's own images",
		k3s + "agent/images/mine.tar":                        string(demoArchive(t, "example.com/archived:1")),
		k3s + "agent/images/mine.txt":                        "registry.example/listed:1\n",
		"etc/rancher/k3s/mirror.crt":                         ca,
		"etc/rancher/k3s/registries.yaml": fmt.Sprintf(`mirrors:
  registry.example:
    endpoint: ["%[1]s", "%[1]s/"]
configs:
  "%[1]s":
    tls: {ca_file: %[2]s/etc/rancher/k3s/mirror.crt}
auths:
  "%[1]s": {username: %[3]s, password: %[4]s}
`, mirror.URL, host, registryUser, registryPassword),
		"usr/share/holdfast/examples/k3s/traefik.yaml": strings.Replace(example, "https://traefik.github.io/charts", charts.URL, 1),
		"export.yaml":          fmt.Sprintf(k3sExport, content("wiki", textTemplate)),
		"bin/k3s":              "#!/bin/sh\ncat " + host + "/export.yaml\n",
		"bin/systemctl":        "#!/bin/sh\n",
		"bin/k3s-killall.sh":   "#!/bin/sh\n",
		"bin/k3s-uninstall.sh": fmt.Sprintf("#!/bin/sh\nrm -r %[1]s/var/lib/rancher %[1]s/etc/rancher\n", host),
	})
	n.mustShell("chmod +x " + host + "/bin/*")

	paths := strings.NewReplacer(
		"/var/lib/holdfast", n.root, "/var/lib/", host+"/var/lib/", "/etc/", host+"/etc/", "/usr/share/", host+"/usr/share/", "/root/", host+"/root/",
		"systemctl", host+"/bin/systemctl", "k3s kubectl", host+"/bin/k3s kubectl", "k3s-killall", host+"/bin/k3s-killall", "k3s-uninstall", host+"/bin/k3s-uninstall",
	)
	r := reader{n, host, paths}
	works := func() {
		t.Helper()
		n.awaitOutput("kubectl exec deployment/myapp -- /demo cat /data/note", "moved")
		n.awaitOutput("kubectl exec deployment/myapp -- /demo env password", "old")
		n.awaitOutput("kubectl get configmap wiki -o yaml", "text: a.b,c")
		n.awaitOutput("kubectl -n kube-system get configmap traefik -o yaml", "text: configured")
		n.awaitOutput("kubectl get middlewares", "compress")
		n.eventually("the images are pinned", func() error {
			out := n.holdfast("image", "ls")
			if len(regexp.MustCompile(`(archived|listed):1 .* true`).FindAllString(out, -1)) != 2 {
				return errors.New(out)
			}
			return nil
		})
		n.eventually("the only problems are warnings about the export", func() error {
			var unexpected []error
			for _, p := range n.report().Problems {
				if p.File != "" && p.Field != "spec.failurePolicy" && p.Field != "spec.set[text]" {
					unexpected = append(unexpected, errors.New(p.String()))
				}
			}
			return errors.Join(unexpected...)
		})
		r.follow([]string{"holdfast status"})
	}
	for _, block := range r.blocks("install/from-k3s.md") {
		if strings.HasSuffix(block, "\nholdfast status\n") {
			works()
		}
		// Only the node in the default root directory finds its file by itself.
		n.mustShell(strings.Replace(block, "END\nholdfast restart", "END\nholdfast restart --config "+host+"/etc/holdfast/config.yaml", 1))
	}

	if left := glob(t, host+"/var/lib/*", host+"/etc/rancher"); len(left) > 0 {
		t.Fatalf("the page has left %v", left)
	}
	works()
	// Nothing that a pull needs was in k3s's tree.
	n.kubectl("run", "again", "--image=registry.example/app:1", "--image-pull-policy=Always", "--", "serve")
	n.awaitOutput("kubectl events --for pod/again", "Successfully pulled")
}
