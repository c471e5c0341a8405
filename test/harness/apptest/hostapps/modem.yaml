# Another gateway declares the type of the device, and mounts one key of a Secret.
apiVersion: v1
kind: Secret
metadata: {name: modem}
stringData: {pin: "1234"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: modem}
spec:
  selector: {matchLabels: {app: modem}}
  template:
    metadata:
      labels: {app: modem}
    spec:
      containers:
      - name: main
        image: holdfast.local/demo:latest
        args: [sleep, 109h]
        securityContext: {privileged: true}
        volumeMounts:
        - {name: stick, mountPath: /dev/modem}
        - {name: pin, mountPath: /pin, subPath: pin}
      volumes:
      - {name: stick, hostPath: {path: /dev/STICK, type: CharDevice}}
      - {name: pin, secret: {secretName: modem}}
