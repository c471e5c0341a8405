# A downloader mounts a directory of that disk without a type.
apiVersion: apps/v1
kind: Deployment
metadata: {name: downloads}
spec:
  selector: {matchLabels: {app: downloads}}
  template:
    metadata:
      labels: {app: downloads}
      annotations: {backup.holdfast.dev/downloads: exclude}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 106h]
        volumeMounts:
        - {name: downloads, mountPath: /data/downloads}
      volumes:
      - {name: downloads, hostPath: {path: /HOST/disk/downloads}}
