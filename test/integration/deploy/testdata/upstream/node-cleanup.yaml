# The objects of upstream's example (v2.9.0), in our words and with shorter waits.
# The test fills in the variables.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: local-volume-node-cleanup-controller
  namespace: default
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: local-volume-node-cleanup-controller-runner
rules:
  - {apiGroups: [""], resources: [persistentvolumes, persistentvolumeclaims], verbs: [get, list, watch, delete]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: local-volume-node-cleanup-controller-role
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "local-volume-node-cleanup-controller-runner"}
subjects:
  - {kind: ServiceAccount, name: local-volume-node-cleanup-controller, namespace: default}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: local-volume-node-cleanup-controller
  namespace: default
spec:
  selector:
    matchLabels: {app: local-volume-node-cleanup}
  template:
    metadata:
      labels: {app: local-volume-node-cleanup}
    spec:
      serviceAccountName: local-volume-node-cleanup-controller
      containers:
        - name: local-volume-node-cleanup-controller
          image: ${IMAGE}
          args:
            - --storageclass-names=ephemeral
            - --pvc-deletion-delay=1s
            - --stale-pv-discovery-interval=500ms
          ports:
            - {name: metrics, containerPort: 8080}
