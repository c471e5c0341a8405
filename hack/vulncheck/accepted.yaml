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
