apiVersion: v1
kind: Pod
metadata: {name: shared, namespace: default, uid: u-shared}
spec:
  shareProcessNamespace: true
  hostname: front
  subdomain: web
  setHostnameAsFQDN: true
  containers:
  - {name: main, image: "a:1", stdin: true, stdinOnce: true, tty: true, workingDir: /w}
