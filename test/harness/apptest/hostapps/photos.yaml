# A photo library is behind the owner's symlink, and has one volume inside another.
apiVersion: apps/v1
kind: Deployment
metadata: {name: photos}
spec:
  selector: {matchLabels: {app: photos}}
  template:
    metadata:
      labels: {app: photos}
      annotations: {backup.holdfast.dev/photos: consistent}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 107h]
        volumeMounts:
        - {name: photos, mountPath: /data/photos}
        - {name: thumbs, mountPath: /data/thumbs}
      volumes:
      - {name: photos, hostPath: {path: /HOST/srv/photos}}
      - {name: thumbs, hostPath: {path: /HOST/srv/photos/thumbs, type: DirectoryOrCreate}}
