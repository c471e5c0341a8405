apiVersion: v1
kind: Pod
metadata: {name: host, namespace: kube-system, uid: u-host}
spec:
  hostNetwork: true
  hostPID: true
  hostIPC: true
  priority: 2000001000
  dnsPolicy: ClusterFirstWithHostNet
  containers:
  - {name: main, image: "a:1", securityContext: {privileged: true}, ports: [{containerPort: 80, hostPort: 80}]}
