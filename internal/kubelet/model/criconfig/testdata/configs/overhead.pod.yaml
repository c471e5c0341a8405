apiVersion: v1
kind: Pod
metadata: {name: overhead, namespace: default, uid: u-overhead}
spec:
  overhead: {cpu: 50m, memory: 64Mi}
  containers:
  - {name: a, image: "a:1", resources: {limits: {cpu: "1", memory: 128Mi}}}
