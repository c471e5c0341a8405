# A media server mounts parts of a disk, and has a cache in memory.
apiVersion: apps/v1
kind: Deployment
metadata: {name: media}
spec:
  selector: {matchLabels: {app: media}}
  template:
    metadata:
      labels: {app: media}
      annotations: {backup.holdfast.dev/library: live}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 105h]
        volumeMounts:
        - {name: library, mountPath: /data/tv, subPath: tv}
        - {name: library, mountPath: /data/films, subPath: video/films}
        - {name: transcode, mountPath: /transcode}
      volumes:
      - {name: library, hostPath: {path: /HOST/disk/media, type: Directory}}
      - {name: transcode, emptyDir: {medium: Memory}}
