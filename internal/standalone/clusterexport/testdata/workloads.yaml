# The mirror of a static pod.
apiVersion: v1
kind: Pod
metadata:
  name: static-edge
  namespace: shop
  annotations: {kubernetes.io/config.mirror: hash, kubernetes.io/config.source: file}
  ownerReferences: [{apiVersion: v1, kind: Node, name: edge, uid: edge, controller: true}]
spec: {nodeName: edge, restartPolicy: Always, priority: 0, containers: [{name: main}]}
status: {phase: Running}
---
# A bare pod, with what admission and the binder added.
apiVersion: v1
kind: Pod
metadata: {name: bare, namespace: shop, resourceVersion: "9"}
spec:
  nodeName: edge
  restartPolicy: Always
  serviceAccountName: default
  priorityClassName: high
  priority: 1000
  containers: [{name: main, volumeMounts: [{name: kube-api-access-x, mountPath: /token}]}]
  ephemeralContainers: [{name: debugger}]
  volumes: [{name: kube-api-access-x, projected: {}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files, namespace: shop, annotations: {deployment.kubernetes.io/revision: "4"}}
spec: {template: {spec: {containers: [{name: main}], volumes: [{name: files, hostPath: {path: /srv}}]}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: shop}
spec: {template: {spec: {containers: [{name: main}], volumes: [{name: logs, hostPath: {path: /var/log}}]}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: shop}
spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: main}], nodeSelector: {kubernetes.io/hostname: edge}}}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migration, namespace: shop}
spec:
  selector: {matchLabels: {batch.kubernetes.io/controller-uid: migration}}
  template:
    metadata: {labels: {batch.kubernetes.io/controller-uid: migration, controller-uid: migration, app: db}}
    spec: {containers: [{name: main}]}
status: {conditions: [{type: Complete, status: "True"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, clusterIP: 10.96.0.7, clusterIPs: [10.96.0.7], ipFamilies: [IPv4], ports: [{port: 80, nodePort: 30080}]}
---
{apiVersion: v1, kind: Service, metadata: {name: headless, namespace: shop}, spec: {clusterIP: None, clusterIPs: [None]}}
---
apiVersion: v1
kind: Secret
metadata: {name: token, namespace: shop, annotations: {kubernetes.io/service-account.name: ci, kubernetes.io/service-account.uid: old}}
type: kubernetes.io/service-account-token
data: {token: b2xk, ca.crt: b2xk, namespace: c2hvcA==, own: a2VwdA==}
