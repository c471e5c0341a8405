# A gateway mounts a USB stick without a type. Its second container does not need the stick.
apiVersion: apps/v1
kind: Deployment
metadata: {name: zigbee}
spec:
  selector: {matchLabels: {app: zigbee}}
  template:
    metadata:
      labels: {app: zigbee}
      annotations: {backup.holdfast.dev/state: consistent}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 108h]
        securityContext: {privileged: true}
        volumeMounts:
        - {name: stick, mountPath: /dev/zigbee}
        - {name: state, mountPath: /data/state}
      - {name: frontend, image: "holdfast.local/demo:latest", args: [sleep, forever]}
      volumes:
      - {name: stick, hostPath: {path: /dev/STICK}}
      - {name: state, hostPath: {path: /HOST/zigbee}}
