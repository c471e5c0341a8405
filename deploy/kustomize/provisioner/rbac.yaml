apiVersion: v1
kind: ServiceAccount
metadata:
  name: local-static-provisioner
  namespace: default
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: local-static-provisioner-node-clusterrole
rules:
  # The rules of upstream's role.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [watch]}
  - {apiGroups: ["", events.k8s.io], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, update]}
  # To record identity, node labels, condition, capacity and reclaim policy on volumes that already exist.
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [patch]}
  # To find the claim that recovers the data of a held disk.
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: local-static-provisioner-node-binding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "local-static-provisioner-node-clusterrole"}
subjects:
  - {kind: ServiceAccount, name: local-static-provisioner, namespace: default}
