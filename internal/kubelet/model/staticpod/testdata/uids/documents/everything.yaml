# A comment, which is no identity.
apiVersion: v1
kind: Pod
metadata:
  name: everything
  namespace: lab
  annotations: {a.example/b: "é <&> \u2028", kubernetes.io/config.seen: copied}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  terminationGracePeriodSeconds: 0
  nodeSelector: {}
  tolerations: [{operator: Exists}]
  initContainers:
    - {name: side, image: i, restartPolicy: Always, env: [{name: EMPTY, value: ""}]}
  containers:
    - name: a
      image: i@sha256:0123456789012345678901234567890123456789012345678901234567890123
      command: ["", " ", "|"]
      resources: {limits: {cpu: 0.5, memory: 64Mi}, requests: {cpu: 1e-1}}
      securityContext: {privileged: yes}
    - name: b
      image: i
      env:
        - {name: A, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: B, valueFrom: {configMapKeyRef: {name: c, key: k, optional: true}}}
      volumeMounts: [{name: v, mountPath: /v}, {name: e, mountPath: /e}]
  volumes:
    - {name: v, hostPath: {path: /srv}}
    - {name: e, emptyDir: {}}
    - {name: m, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
