apiVersion: v1
kind: Pod
metadata: {name: plain, namespace: default, uid: u-plain, labels: {app: plain}, annotations: {note: x}}
spec:
  terminationGracePeriodSeconds: 30
  restartPolicy: Always
  dnsPolicy: ClusterFirst
  containers:
  - {name: main, image: "holdfast.local/demo:latest", terminationMessagePath: /dev/termination-log, terminationMessagePolicy: File}
