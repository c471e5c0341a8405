# A CSI driver mounts the kubelet's directories and the devices, and has data of its own.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: csidriver}
spec:
  selector: {matchLabels: {app: csidriver}}
  template:
    metadata:
      labels: {app: csidriver}
      annotations: {backup.holdfast.dev/volumes: consistent}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 103h]
        securityContext: {privileged: true}
        volumeMounts:
        - {name: socket, mountPath: /csi}
        - {name: registry, mountPath: /registration}
        - {name: pods, mountPath: /var/lib/kubelet/pods, mountPropagation: Bidirectional}
        - {name: dev, mountPath: /host/dev}
        - {name: volumes, mountPath: /data/volumes}
      volumes:
      - {name: socket, hostPath: {path: /var/lib/kubelet/plugins/example, type: DirectoryOrCreate}}
      - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry/, type: Directory}}
      - {name: pods, hostPath: {path: /var/lib/kubelet/pods, type: Directory}}
      - {name: dev, hostPath: {path: /dev, type: Directory}}
      - {name: volumes, hostPath: {path: /HOST/csi, type: DirectoryOrCreate}}
