package e2e

import (
	"fmt"
	"strings"
)

// diskVolume is a PersistentVolume on a device of the node, and its claim.
func diskVolume(name, device, mode, fsType, size string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec:
  capacity: {storage: %[5]s}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: disks
  volumeMode: %[3]s
  claimRef: {namespace: default, name: %[1]s}
  local: {path: %[2]s%[4]s}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [edge-1]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: disks
  volumeMode: %[3]s
  volumeName: %[1]s
  resources: {requests: {storage: %[5]s}}
`, name, device, mode, fsType, size)
}

// demoPod returns the manifest of a pod that runs the demo image. spec holds additional pod spec
// fields, indented by two.
func demoPod(name, args, spec string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata:
  name: %s
spec:
  terminationGracePeriodSeconds: 2
  containers:
  - name: main
    image: holdfast.local/demo:latest
    imagePullPolicy: IfNotPresent
    args: [%s]
%s`, name, args, spec)
}

// demoWorkload returns a workload of one container, "main". container and pod are further fields.
func demoWorkload(kind, name, spec, image, args, container, pod string) string {
	template := fmt.Sprintf(`template: {metadata: {labels: {app: %s}}, spec: {terminationGracePeriodSeconds: 0,
    containers: [{name: main, image: %q, imagePullPolicy: IfNotPresent, args: [%s], %s}], %s}}`, name, image, args, container, pod)
	group := "batch"
	switch kind {
	case "CronJob":
		template = "jobTemplate: {spec: {" + template + "}}"
	case "Job":
	default:
		group, template = "apps", template+", selector: {matchLabels: {app: "+name+"}}"
	}
	return fmt.Sprintf("---\n{apiVersion: %s/v1, kind: %s, metadata: {name: %s}, spec: {%s, %s}}\n", group, kind, name, template, spec)
}

// annotated adds an annotation to the first document.
func annotated(docs, annotation string) string {
	return strings.Replace(docs, "metadata: {", "metadata: {annotations: {"+annotation+"}, ", 1)
}

// claimAndPod is a claim, and a pod of the same name that has it at /data.
func claimAndPod(name, size, moreOfClaim string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}, %s}
---
`, name, size, moreOfClaim) +
		demoPod(name, "serve", "    volumeMounts: [{name: v, mountPath: /data}]\n  volumes: [{name: v, persistentVolumeClaim: {claimName: "+name+"}}]\n")
}
