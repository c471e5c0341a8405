package lifetime

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// The names of the image that package app is built into.
const (
	archiveImage  = "holdfast.local/lifetime:1"
	registryImage = "127.0.0.1:5000/lifetime:1"
	latestImage   = "127.0.0.1:5000/lifetime:latest"
)

// manifest returns the application's documents. Its namespace is subject to the webhook.
func (a app) manifest(s spec) string {
	namespace := object("v1", "Namespace", "{name: "+a.name+", labels: {policed: 'true'}}", "")
	switch {
	case a.kind == "Pod":
		return namespace + object("v1", "Pod", a.metadata("app"), "spec: "+a.podSpec(s))
	case a.kind == "HelmChart", s.layout == packaged:
		inChart := a
		inChart.kind = "Deployment"
		objects := inChart.objects(s)
		if s.plain {
			return namespace + objects
		}
		if s.hook {
			objects += hookManifest()
		}
		timeout := ""
		if s.mistake == neverReady {
			timeout = "timeout: " + shortDeadline + ", "
		}
		return namespace + object("helm.cattle.io/v1", "HelmChart", "{name: "+s.releaseName(a.name)+", namespace: kube-system}",
			fmt.Sprintf("spec: {%stargetNamespace: %s, chartContent: %s}", timeout, a.name, chart(objects)))
	default:
		return namespace + a.objects(s)
	}
}

func object(apiVersion, kind, metadata, body string) string {
	return fmt.Sprintf("---\napiVersion: %s\nkind: %s\nmetadata: %s\n%s\n", apiVersion, kind, metadata, body)
}

func (a app) metadata(name string) string { return "{name: " + name + ", namespace: " + a.name + "}" }

// objects returns a workload with its Service, claim, volume and policy.
func (a app) objects(s spec) string {
	replicas := 1
	if s.stopped {
		replicas = 0
	}
	volumeName := ""
	if a.class == classManual {
		volumeName = "volumeName: " + a.name + ", "
	}
	claim := fmt.Sprintf("spec: {storageClassName: %s, %saccessModes: [ReadWriteOnce], resources: {requests: {storage: %dMi}}}", a.class, volumeName, s.sizeMi)
	workload := fmt.Sprintf(`spec:
  replicas: %d
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: %s
`, replicas, a.podSpec(s))

	var out strings.Builder
	if a.class == classManual {
		out.WriteString(object("v1", "PersistentVolume", "{name: "+a.name+"}", fmt.Sprintf(
			"spec: {storageClassName: %s, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Retain, hostPath: {path: %s}}",
			a.class, a.dir)))
	}
	switch {
	case a.kind == "StatefulSet":
		workload += "  volumeClaimTemplates: [{metadata: {name: data}, " + claim + "}]"
	case a.class != "":
		metadata := a.metadata("data")
		if nested, ok := strings.CutPrefix(nestedDir, a.dir+"/"); ok && a.dir != "" { // Otherwise every backup is incomplete.
			metadata = strings.TrimSuffix(metadata, "}") + ", annotations: {holdfast.dev/backup-exclude: " + nested + "}}"
		}
		out.WriteString(object("v1", "PersistentVolumeClaim", metadata, claim))
	}
	out.WriteString(object("apps/v1", a.kind, a.metadata("app"), workload))
	out.WriteString(object("v1", "Service", a.metadata("app"),
		fmt.Sprintf("spec: {type: LoadBalancer, selector: {app: app}, ports: [{port: %d, targetPort: 8080}]}", a.port)))
	if s.isolated {
		out.WriteString(object("networking.k8s.io/v1", "NetworkPolicy", a.metadata("deny"), "spec: {podSelector: {}, policyTypes: [Ingress]}"))
	}
	if s.mistake == migration {
		out.WriteString(object("v1", "Secret", a.metadata("database"), "stringData: {DATABASE: elsewhere}"))
		out.WriteString(object("batch/v1", "Job", a.metadata(fmt.Sprint("migrate-", s.revision)), fmt.Sprintf(
			`spec: {ttlSecondsAfterFinished: 30, template: {spec: {restartPolicy: Never, containers: [{name: job, image: "%s", args: [exit], %s}]}}}`, a.image(s), usesDatabase)))
	}
	return s.mistake.spoil(out.String())
}

func (a app) image(s spec) string {
	switch {
	case s.latest:
		return latestImage
	case a.name == registryApp:
		return registryImage
	default:
		return archiveImage
	}
}

// stopDelay is longer than a pod takes to start, so a successor that does not wait finds the files in use.
const stopDelay = "4s"

func (a app) podSpec(s spec) string {
	ports, volumes := "[]", "[{name: data, persistentVolumeClaim: {claimName: data}}]"
	switch {
	case a.kind == "Pod":
		ports = fmt.Sprintf("[{containerPort: 8080, hostPort: %d}]", a.port)
		volumes = fmt.Sprintf("[{name: data, hostPath: {path: %s, type: DirectoryOrCreate}}]", a.dir)
	case a.kind == "StatefulSet":
		volumes = "[]"
	case a.class == "":
		volumes = "[{name: data, emptyDir: {}}]"
	}
	return fmt.Sprintf(`{volumes: %s, containers: [{name: app, image: "%s", args: [serve, "%d", "%s", %s], ports: %s, volumeMounts: [{name: data, mountPath: /data}]}]}`,
		volumes, a.image(s), s.revision, a.filePrefix(), stopDelay, ports)
}

// chart returns a chart with one template, as a HelmChart's chartContent.
func chart(template string) string {
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	archive := tar.NewWriter(zipped)
	add := func(name, content string) error {
		err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))})
		_, errWrite := archive.Write([]byte(content))
		return errors.Join(err, errWrite)
	}
	// Writing to memory does not fail.
	_ = errors.Join(add("app/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}\n"), add("app/templates/app.yaml", template), archive.Close(), zipped.Close())
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

// platformManifest returns what every node runs: a Job, and the server of a webhook. The certificate
// and its key are PEM.
func platformManifest(certificate, key []byte) string {
	return fmt.Sprintf(`apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  template:
    spec: {restartPolicy: OnFailure, containers: [{name: app, image: "%[1]s", args: [exit]}]}
---
apiVersion: v1
kind: Secret
metadata: {name: webhook}
data: {tls.crt: %[2]s, tls.key: %[3]s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: webhook}
spec:
  selector: {matchLabels: {app: webhook}}
  template:
    metadata: {labels: {app: webhook}}
    spec:
      volumes: [{name: tls, secret: {secretName: webhook}}]
      containers:
      - name: app
        image: "%[1]s"
        args: [webhook]
        volumeMounts: [{name: tls, mountPath: /tls}]
        ports: [{containerPort: 8080, hostPort: %[4]d}]
---
apiVersion: v1
kind: Service
metadata: {name: webhook}
spec: {selector: {app: webhook}, ports: [{port: 443, targetPort: 8443}]}
`, archiveImage, base64.StdEncoding.EncodeToString(certificate), base64.StdEncoding.EncodeToString(key), probePort)
}

// webhookManifest returns a webhook that fails closed for the Node and for the applications' pods.
func webhookManifest(certificate []byte) string {
	return fmt.Sprintf(`apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: policy.example.com
  failurePolicy: Fail
  sideEffects: None
  timeoutSeconds: 3
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: default, name: webhook}, caBundle: %s}
  namespaceSelector: {matchLabels: {policed: "true"}}
  rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [nodes, pods]}]
`, base64.StdEncoding.EncodeToString(certificate))
}

// probePort is the host port at which the webhook's pod connects to other pods on request.
const probePort = 8000
