apiVersion: v1
kind: Pod
metadata: {name: ports, namespace: default, uid: u-ports}
spec:
  containers:
  - name: main
    image: "a:1"
    ports:
    - {containerPort: 80, hostPort: 8080, hostIP: 127.0.0.1, protocol: TCP}
    - {containerPort: 53, protocol: UDP}
    - {containerPort: 9, hostPort: 9, protocol: SCTP}
