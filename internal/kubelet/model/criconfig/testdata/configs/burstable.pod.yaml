apiVersion: v1
kind: Pod
metadata: {name: burstable, namespace: default, uid: u-burstable}
spec:
  initContainers:
  - {name: sidecar, image: "a:1", restartPolicy: Always}
  containers:
  - {name: big, image: "a:1", resources: {limits: {cpu: "1m"}, requests: {memory: 4Gi, cpu: "250m"}}}
  - {name: small, image: "a:1", resources: {requests: {memory: 64Mi}, limits: {hugepages-2Mi: 4Mi}}}
