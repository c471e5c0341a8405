# Notices of govulncheck that a review has found harmless. Each entry has the reason why the notice does not
# affect Holdfast's users. Prefer an update where a fix exists. Otherwise name the fix in fixedIn.

# These two name no symbols and no fixed version, so they match every program that imports k8s.io/kubernetes.
GO-2025-3521:
  reason: >-
    CVE-2025-1767 is in the gitRepo volume plugin of upstream's kubelet. Holdfast does not link that plugin,
    and rejects a pod with a gitRepo volume.
GO-2025-3547:
  reason: >-
    CVE-2024-7598 lets the pods of a namespace that is being deleted outlive its NetworkPolicies. The namespace
    controller of Kubernetes 1.37, which the embedded API runs, deletes other objects only when no pod is left.

# Remove these when go.mod has etcd 3.7.1.
GO-2026-6107:
  fixedIn: v3.7.1
  reason: >-
    CVE-2026-73500 needs a TLS listener of etcd. The embedded etcd listens only on a Unix socket, without TLS,
    and has no peers.
GO-2026-6114:
  fixedIn: v3.7.1
  reason: >-
    CVE-2026-73499 lets a user of etcd watch keys that etcd's roles deny. The embedded etcd has no users or roles,
    and its clients may read every key.
