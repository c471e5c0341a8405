apiVersion: v1
kind: Pod
metadata: {name: podlevel, namespace: default, uid: u-podlevel}
spec:
  resources: {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: "1", memory: 512Mi}}
  containers:
  - {name: a, image: "a:1", resources: {requests: {memory: 128Mi}}}
  - {name: b, image: "a:1", resources: {limits: {cpu: "100m"}}}
