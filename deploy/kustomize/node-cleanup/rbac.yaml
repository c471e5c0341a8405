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
  # The rules of upstream's role.
  - {apiGroups: [""], resources: [persistentvolumes, persistentvolumeclaims], verbs: [get, list, watch, delete]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # To remove the finalizer of a directory or CSI volume, which its deleted node cannot.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: local-volume-node-cleanup-controller-role
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "local-volume-node-cleanup-controller-runner"}
subjects:
  - {kind: ServiceAccount, name: local-volume-node-cleanup-controller, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: local-volume-node-cleanup-controller-election
  namespace: default
rules:
  # For leader election. RBAC cannot limit a create to a name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [local-volume-node-cleanup]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: local-volume-node-cleanup-controller-election
  namespace: default
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "local-volume-node-cleanup-controller-election"}
subjects:
  - {kind: ServiceAccount, name: local-volume-node-cleanup-controller, namespace: default}
