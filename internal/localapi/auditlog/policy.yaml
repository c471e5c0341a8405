# The default audit policy records who changed what, who read a Secret, and who entered a pod. It
# records no request or response bodies.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  # What the node's components do as a consequence of the requests below.
  - level: None
    users: [system:apiserver, system:kube-controller-manager]
  - level: None
    userGroups: [system:nodes]
  - level: None
    userGroups: [system:serviceaccounts:kube-system]
    resources:
      - {group: "", resources: [endpoints, "*/status"]}
      - {group: apps, resources: ["*/status"]}
      - {group: autoscaling, resources: ["*/status"]}
      - {group: batch, resources: ["*/status"]}
      - {group: discovery.k8s.io}
      - {group: policy, resources: ["*/status"]}
  # Frequent writes that change nothing of interest.
  - level: None
    verbs: [create, update, patch]
    resources:
      - {group: "", resources: [events]}
      - {group: events.k8s.io}
      - {group: coordination.k8s.io}
      - {group: authentication.k8s.io}
      - {group: authorization.k8s.io}
  - level: Metadata
    resources:
      - group: ""
        resources: [secrets, pods/exec, pods/attach, pods/portforward, pods/proxy, services/proxy, nodes/proxy]
  - level: Metadata
    verbs: [create, update, patch, delete, deletecollection]
