# A client of the database on the second node.
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: shop}
spec:
  nodeName: second
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: holdfast.local/postgres:test
    command: [sleep, infinity]
    envFrom: [{secretRef: {name: db}}]
    volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
  volumes: [{name: usr, hostPath: {path: /usr}}]
