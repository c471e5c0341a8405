// Package wellknown has the names by which Holdfast's systems recognize each
// other's API objects.
package wellknown

// DirectoryProvisioner is the provisioner in the StorageClass of directory
// volumes. It is a valid CSIDriver name, which the scheduler requires before it
// considers storage capacity.
const DirectoryProvisioner = "directory.holdfast.dev"

// ManifestLabel marks the objects that a standalone node has applied from its manifests.
const ManifestLabel = "holdfast.dev/manifest"

// AnnProvisionedBy is Kubernetes' annotation that names the provisioner of a PersistentVolume. The package that
// declares it upstream would link every API group into the kubelet.
const AnnProvisionedBy = "pv.kubernetes.io/provisioned-by"
