apiVersion: v1
kind: Pod
metadata: {name: guaranteed, namespace: default, uid: u-guaranteed}
spec:
  containers:
  - {name: main, image: "a:1", resources: {limits: {cpu: "500m", memory: 128Mi}, requests: {cpu: "500m", memory: 128Mi}}}
