// Package kubeapi is a client for the Kubernetes resources that a node uses.
//
// It is built on the same generic client as client-go's clientset and sends the same requests.
// Importing any typed client from client-go would link every version of every API group, which
// would be a quarter of holdfast-kubelet, on disk and in memory.
package kubeapi

import (
	"context"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/apimachinery/pkg/watch"
)

// A Client is a client of one API server. It is safe for concurrent use.
type Client struct {
	Pods                   func(namespace string) Pods
	ConfigMaps             func(namespace string) ConfigMaps
	Secrets                func(namespace string) Secrets
	Services               func(namespace string) Services
	Events                 func(namespace string) Events
	PersistentVolumeClaims func(namespace string) PersistentVolumeClaims
	Leases                 func(namespace string) Leases
	PodCertificateRequests func(namespace string) PodCertificateRequests
	ResourceClaims         func(namespace string) ResourceClaims
	ServiceAccounts        func(namespace string) ServiceAccounts

	Nodes                      Nodes
	PersistentVolumes          PersistentVolumes
	RuntimeClasses             RuntimeClasses
	CSIDrivers                 CSIDrivers
	CSINodes                   CSINodes
	VolumeAttachments          VolumeAttachments
	CertificateSigningRequests CertificateSigningRequests
	ClusterTrustBundles        ClusterTrustBundles
	ResourceSlices             ResourceSlices
	TokenReviews               Creator[*authenticationv1.TokenReview]
	SubjectAccessReviews       Creator[*authorizationv1.SubjectAccessReview]

	// ServerVersion returns the API server's version.
	ServerVersion func(context.Context) (*version.Info, error)

	// NoWatchList is set if watches ignore sendInitialEvents, as those of client-go's fakes do.
	NoWatchList bool
}

// IsWatchListSemanticsUnSupported exposes NoWatchList to client-go's reflectors.
func (c *Client) IsWatchListSemanticsUnSupported() bool { return c.NoWatchList }

// A Creator creates objects of type T.
type Creator[T any] interface {
	Create(ctx context.Context, object T, opts metav1.CreateOptions) (T, error)
}

// A Resource is a collection of objects of type T, whose list is L. client-go's typed
// clients implement it.
type Resource[T, L any] interface {
	Creator[T]
	Get(ctx context.Context, name string, opts metav1.GetOptions) (T, error)
	List(ctx context.Context, opts metav1.ListOptions) (L, error)
	Watch(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error)
	Update(ctx context.Context, object T, opts metav1.UpdateOptions) (T, error)
	Patch(ctx context.Context, name string, kind types.PatchType, data []byte, opts metav1.PatchOptions, subresources ...string) (T, error)
	Delete(ctx context.Context, name string, opts metav1.DeleteOptions) error
}

// The Resource of each kind.
//
//nolint:revive // a comment on each would repeat its name
type (
	Pods                       = Resource[*corev1.Pod, *corev1.PodList]
	ConfigMaps                 = Resource[*corev1.ConfigMap, *corev1.ConfigMapList]
	Secrets                    = Resource[*corev1.Secret, *corev1.SecretList]
	Services                   = Resource[*corev1.Service, *corev1.ServiceList]
	Events                     = Resource[*corev1.Event, *corev1.EventList]
	PersistentVolumeClaims     = Resource[*corev1.PersistentVolumeClaim, *corev1.PersistentVolumeClaimList]
	Leases                     = Resource[*coordinationv1.Lease, *coordinationv1.LeaseList]
	PodCertificateRequests     = Resource[*certificatesv1.PodCertificateRequest, *certificatesv1.PodCertificateRequestList]
	Nodes                      = Resource[*corev1.Node, *corev1.NodeList]
	PersistentVolumes          = Resource[*corev1.PersistentVolume, *corev1.PersistentVolumeList]
	RuntimeClasses             = Resource[*nodev1.RuntimeClass, *nodev1.RuntimeClassList]
	CSIDrivers                 = Resource[*storagev1.CSIDriver, *storagev1.CSIDriverList]
	CSINodes                   = Resource[*storagev1.CSINode, *storagev1.CSINodeList]
	VolumeAttachments          = Resource[*storagev1.VolumeAttachment, *storagev1.VolumeAttachmentList]
	CertificateSigningRequests = Resource[*certificatesv1.CertificateSigningRequest, *certificatesv1.CertificateSigningRequestList]
	ClusterTrustBundles        = Resource[*certificatesv1.ClusterTrustBundle, *certificatesv1.ClusterTrustBundleList]
)

// ResourceClaims is the client for the ResourceClaims of one namespace.
type ResourceClaims interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*resourcev1.ResourceClaim, error)
}

// ResourceSlices is the client for ResourceSlices.
type ResourceSlices interface {
	List(ctx context.Context, opts metav1.ListOptions) (*resourcev1.ResourceSliceList, error)
	DeleteCollection(ctx context.Context, opts metav1.DeleteOptions, listOpts metav1.ListOptions) error
}

// ServiceAccounts is the client for the service accounts of one namespace.
type ServiceAccounts interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*corev1.ServiceAccount, error)
	CreateToken(ctx context.Context, name string, request *authenticationv1.TokenRequest, opts metav1.CreateOptions) (*authenticationv1.TokenRequest, error)
}
