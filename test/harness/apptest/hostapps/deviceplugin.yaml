# A device plugin mounts a directory that "holdfast down" removes.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: deviceplugin}
spec:
  selector: {matchLabels: {app: deviceplugin}}
  template:
    metadata:
      labels: {app: deviceplugin}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 102h]
        volumeMounts:
        - {name: sockets, mountPath: /var/lib/kubelet/device-plugins}
      volumes:
      - {name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins}}
