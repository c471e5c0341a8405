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

// busyboxPod starts a pod that runs a shell script. container holds additional container fields,
// indented by four. The grace period is one second unless spec sets it.
func (n *node) busyboxPod(name, script, container, spec string) {
	n.t.Helper()
	if !strings.Contains(spec, "terminationGracePeriodSeconds:") {
		spec += "  terminationGracePeriodSeconds: 1\n"
	}
	n.kubectlIn(fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata:
  name: %s
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: %s
    imagePullPolicy: Never
    command: [sh, -c, %q]
%s%s`, name, busyboxImage, script, container, spec), "apply", "-f", "-")
}
