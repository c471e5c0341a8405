# A network add-on mounts parts of the host's system.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: network}
spec:
  selector: {matchLabels: {app: network}}
  template:
    metadata:
      labels: {app: network}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 104h]
        volumeMounts:
        - {name: cni, mountPath: /cni}
        - {name: certs, mountPath: /host/ssl}
        - {name: users, mountPath: /host/passwd}
      volumes:
      - {name: cni, hostPath: {path: /var/lib/cni, type: DirectoryOrCreate}}
      - {name: certs, hostPath: {path: /etc/ssl}}
      - {name: users, hostPath: {path: /etc/passwd, type: File}}
