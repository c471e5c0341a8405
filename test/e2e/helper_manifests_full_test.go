//go:build full

package e2e

import (
	"fmt"
	"strings"
)

func server(name, container, pod string) string {
	return demoWorkload("Deployment", name, recreate, demoImage, "serve", container, pod)
}

// servePod returns the manifest of a pod that serves HTTP. ports holds the lines of its "ports"
// list and may be empty.
func servePod(name string, ports ...string) string {
	text := fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 2
  containers:
    - name: main
      image: holdfast.local/demo:latest
      args: [serve]
`, name)
	if len(ports) > 0 {
		text += "      ports:\n"
	}
	for _, p := range ports {
		text += "        - " + p + "\n"
	}
	return text
}

// backendPod is a pod of the demo server on port 8080, with more fields of its spec.
func backendPod(name, app, spec string) string {
	return fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: %s}}, spec: {%s
  containers: [{name: main, image: holdfast.local/demo:latest, imagePullPolicy: Never, args: [serve],
    env: [{name: POD_NAME, value: %[1]s}], readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, timeoutSeconds: 20}}]}}
`, name, app, spec)
}

func serviceFor(name, app string, port int) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: %s}, ports: [{port: 8080, targetPort: %d}]}}\n", name, app, port)
}

func configMap(name, data string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {%s}}\n", name, data)
}

func claimOf(name, size string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, "+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}}\n", name, size)
}

func mountsClaim(name string) string {
	return "volumes: [{name: data, persistentVolumeClaim: {claimName: " + name + "}}]"
}

func hostData(dir string) string { return "volumes: [{name: data, hostPath: {path: " + dir + "}}]" }

// atOnce spares the revisions of an application the minute of their trial.
func atOnce(docs string) string { return annotated(docs, `holdfast.dev/wait: "false"`) }

// inNamespace puts the documents of helpers such as demoWorkload into a namespace.
func inNamespace(namespace, docs string) string {
	return strings.ReplaceAll(docs, "metadata: {name:", "metadata: {namespace: "+namespace+", name:")
}
