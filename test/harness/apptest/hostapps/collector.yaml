# A log collector mounts the logs without readOnly, and stores its positions.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: collector}
spec:
  selector: {matchLabels: {app: collector}}
  template:
    metadata:
      labels: {app: collector}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 101h]
        volumeMounts:
        - {name: logs, mountPath: /var/log}
        - {name: positions, mountPath: /positions}
      volumes:
      - {name: logs, hostPath: {path: /var/log}}
      - {name: positions, hostPath: {path: /var/lib/vector, type: DirectoryOrCreate}}
