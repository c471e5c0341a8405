# What the operator creates with kubectl. First, a bare pod on a volume of the operator's own.
apiVersion: v1
kind: PersistentVolume
metadata: {name: archive}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: /mnt/archive, type: DirectoryOrCreate}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: archive}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: archivist}
---
apiVersion: v1
kind: Secret
metadata: {name: archivist, annotations: {kubernetes.io/service-account.name: archivist}}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: archivist}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: archivist, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: archive}
spec:
  serviceAccountName: archivist
  containers:
  - name: main
    image: holdfast.local/demo:latest
    args: [pause]
    env: [{name: TWICE, value: first}, {name: TWICE, value: second}]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: archive}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: migration}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: holdfast.local/demo:latest, args: [exit, "0"]}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
