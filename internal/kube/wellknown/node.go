package wellknown

// The objects that a standalone node and its commands create.
const (
	// AccountsNamespace contains the service accounts of "holdfast kubeconfig --user".
	AccountsNamespace = "holdfast-accounts"
	// AccountBindingPrefix precedes the name of such an account in the name of its role binding.
	AccountBindingPrefix = "holdfast.dev:account:"
	// ConfiguredClass is the label of a StorageClass that comes from the node's configuration.
	ConfiguredClass = "holdfast.dev/configured"
)

// DefaultServiceCIDR is the default range of cluster IPs.
const DefaultServiceCIDR = "10.96.0.0/16"
