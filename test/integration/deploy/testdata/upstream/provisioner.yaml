# The objects that upstream's chart (v2.9.0) installs with useJobForCleaning, in
# our words. The test fills in the variables.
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
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [watch]}
  - {apiGroups: ["", events.k8s.io], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: local-static-provisioner-node-binding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "local-static-provisioner-node-clusterrole"}
subjects:
  - {kind: ServiceAccount, name: local-static-provisioner, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: local-static-provisioner-jobs-role
  namespace: default
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: local-static-provisioner-jobs-rolebinding
  namespace: default
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "local-static-provisioner-jobs-role"}
subjects:
  - {kind: ServiceAccount, name: local-static-provisioner, namespace: default}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: mounts
provisioner: kubernetes.io/no-provisioner
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: devices
provisioner: kubernetes.io/no-provisioner
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: local-static-provisioner-config
  namespace: default
data:
  useJobForCleaning: "yes"
  storageClassMap: |
    mounts:
      hostDir: ${DISKS}/mounts
      mountDir: /mnt/mounts
    devices:
      hostDir: ${DISKS}/devices
      mountDir: /mnt/devices
      volumeMode: Block
      blockCleanerCommand: [/scripts/shred.sh, "1"]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: local-static-provisioner
  namespace: default
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: local-static-provisioner
      app.kubernetes.io/instance: local-static-provisioner
  template:
    metadata:
      labels:
        app.kubernetes.io/name: local-static-provisioner
        app.kubernetes.io/instance: local-static-provisioner
    spec:
      serviceAccountName: local-static-provisioner
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: provisioner
          image: ${IMAGE}
          env:
            - name: MY_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: MY_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: JOB_CONTAINER_IMAGE
              value: ${IMAGE}
          ports:
            - {name: metrics, containerPort: 8080}
          securityContext: {privileged: true}
          livenessProbe:
            tcpSocket: {port: metrics}
            initialDelaySeconds: 10
            periodSeconds: 60
            timeoutSeconds: 5
          volumeMounts:
            - {name: provisioner-config, mountPath: /etc/provisioner/config, readOnly: true}
            - {name: provisioner-dev, mountPath: /dev}
            - {name: mounts, mountPath: /mnt/mounts, mountPropagation: HostToContainer}
            - {name: devices, mountPath: /mnt/devices, mountPropagation: HostToContainer}
      volumes:
        - name: provisioner-config
          configMap: {name: local-static-provisioner-config}
        - name: provisioner-dev
          hostPath: {path: /dev}
        - name: mounts
          hostPath: {path: "${DISKS}/mounts"}
        - name: devices
          hostPath: {path: "${DISKS}/devices"}
