apiVersion: v1
kind: Pod
metadata: {name: deleted, namespace: default, uid: u-deleted, deletionGracePeriodSeconds: 5, annotations: {container.apparmor.security.beta.kubernetes.io/a: runtime/default}}
spec:
  dnsPolicy: None
  dnsConfig: {nameservers: [1.1.1.1]}
  terminationGracePeriodSeconds: 60
  containers:
  - {name: a, image: "a:1"}
