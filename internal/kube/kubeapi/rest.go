package kubeapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"
)

// Scheme returns the scheme of a Client's types. The caller must not modify it.
var Scheme = sync.OnceValue(func() *runtime.Scheme {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(authenticationv1.AddToScheme, authorizationv1.AddToScheme, certificatesv1.AddToScheme,
		coordinationv1.AddToScheme, corev1.AddToScheme, nodev1.AddToScheme, resourcev1.AddToScheme, storagev1.AddToScheme)
	utilruntime.Must(groups.AddToScheme(scheme))
	return scheme
})

// New returns a Client without connecting. As in a clientset, all resources share the connections
// and any rate limit in config.
func New(config *rest.Config) (*Client, error) {
	s, err := newServer(*config)
	if err != nil {
		return nil, fmt.Errorf("create API client: %w", err)
	}

	var (
		authentication = s.group(authenticationv1.SchemeGroupVersion)
		authorization  = s.group(authorizationv1.SchemeGroupVersion)
		certificates   = s.group(certificatesv1.SchemeGroupVersion)
		coordination   = s.group(coordinationv1.SchemeGroupVersion)
		core           = s.group(corev1.SchemeGroupVersion)
		node           = s.group(nodev1.SchemeGroupVersion)
		resources      = s.group(resourcev1.SchemeGroupVersion)
		storage        = s.group(storagev1.SchemeGroupVersion)
	)
	if s.err != nil {
		return nil, fmt.Errorf("create API client: %w", s.err)
	}

	return &Client{
		Pods:                   resource[corev1.Pod, corev1.PodList](core, "pods"),
		ConfigMaps:             resource[corev1.ConfigMap, corev1.ConfigMapList](core, "configmaps"),
		Secrets:                resource[corev1.Secret, corev1.SecretList](core, "secrets"),
		Services:               resource[corev1.Service, corev1.ServiceList](core, "services"),
		Events:                 resource[corev1.Event, corev1.EventList](core, "events"),
		PersistentVolumeClaims: resource[corev1.PersistentVolumeClaim, corev1.PersistentVolumeClaimList](core, "persistentvolumeclaims"),
		Leases:                 resource[coordinationv1.Lease, coordinationv1.LeaseList](coordination, "leases"),
		PodCertificateRequests: resource[certificatesv1.PodCertificateRequest, certificatesv1.PodCertificateRequestList](certificates, "podcertificaterequests"),
		ResourceClaims: func(namespace string) ResourceClaims {
			return clientWithoutList[resourcev1.ResourceClaim](resources, "resourceclaims", namespace)
		},
		ServiceAccounts: func(namespace string) ServiceAccounts {
			return serviceAccountClient{clientWithoutList[corev1.ServiceAccount](core, "serviceaccounts", namespace)}
		},

		Nodes:                      resource[corev1.Node, corev1.NodeList](core, "nodes")(""),
		PersistentVolumes:          resource[corev1.PersistentVolume, corev1.PersistentVolumeList](core, "persistentvolumes")(""),
		RuntimeClasses:             resource[nodev1.RuntimeClass, nodev1.RuntimeClassList](node, "runtimeclasses")(""),
		CSIDrivers:                 resource[storagev1.CSIDriver, storagev1.CSIDriverList](storage, "csidrivers")(""),
		CSINodes:                   resource[storagev1.CSINode, storagev1.CSINodeList](storage, "csinodes")(""),
		VolumeAttachments:          resource[storagev1.VolumeAttachment, storagev1.VolumeAttachmentList](storage, "volumeattachments")(""),
		CertificateSigningRequests: resource[certificatesv1.CertificateSigningRequest, certificatesv1.CertificateSigningRequestList](certificates, "certificatesigningrequests")(""),
		ClusterTrustBundles:        resource[certificatesv1.ClusterTrustBundle, certificatesv1.ClusterTrustBundleList](certificates, "clustertrustbundles")(""),
		ResourceSlices:             clientWithList[resourcev1.ResourceSlice, resourcev1.ResourceSliceList](resources, "resourceslices", ""),
		TokenReviews:               clientWithoutList[authenticationv1.TokenReview](authentication, "tokenreviews", ""),
		SubjectAccessReviews:       clientWithoutList[authorizationv1.SubjectAccessReview](authorization, "subjectaccessreviews", ""),

		ServerVersion: func(ctx context.Context) (*version.Info, error) { return serverVersion(ctx, core) },
	}, nil
}

func serverVersion(ctx context.Context, client rest.Interface) (*version.Info, error) {
	body, err := client.Get().AbsPath("/version").SetHeader("Accept", runtime.ContentTypeJSON).Do(ctx).Raw()
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok {
		// The message of such an error may be just "unknown".
		code := int(status.ErrStatus.Code)
		return nil, fmt.Errorf("get the API server's version: HTTP status %d %s: %w", code, http.StatusText(code), err)
	}
	if err != nil {
		return nil, fmt.Errorf("get the API server's version: %w", err)
	}
	info := new(version.Info)
	if err := json.Unmarshal(body, info); err != nil {
		return nil, fmt.Errorf("decode the API server's version: %w", err)
	}
	return info, nil
}

// A server is the state that the clients of all groups share.
type server struct {
	config rest.Config
	http   *http.Client
	err    error // the first error of the group method
}

func newServer(config rest.Config) (*server, error) {
	config.UserAgent = cmp.Or(config.UserAgent, rest.DefaultKubernetesUserAgent())
	config.NegotiatedSerializer = rest.CodecFactoryForGeneratedClient(Scheme(), serializer.NewCodecFactory(Scheme())).WithoutConversion()
	if config.RateLimiter == nil && config.QPS > 0 {
		if config.Burst <= 0 {
			return nil, errors.New("burst must be greater than 0 when QPS is set")
		}
		config.RateLimiter = flowcontrol.NewTokenBucketRateLimiter(config.QPS, config.Burst)
	}
	client, err := rest.HTTPClientFor(&config)
	return &server{config: config, http: client}, err
}

// group returns the REST client of one API group. It records an error in s.err, so that New checks
// only once.
func (s *server) group(version schema.GroupVersion) rest.Interface {
	config := s.config
	config.GroupVersion = &version
	config.APIPath = "/apis"
	if version.Group == corev1.GroupName {
		config.APIPath = "/api"
	}
	client, err := rest.RESTClientForConfigAndClient(&config, s.http)
	if s.err == nil {
		s.err = err
	}
	return client
}

// Pointers to an API object, and to a list of them.
type (
	object[T any] interface {
		*T
		runtime.Object
		metav1.Object
	}
	list[L any] interface {
		*L
		runtime.Object
	}
)

// resource returns a function that creates the client of a resource in one namespace. The namespace
// of a cluster-scoped resource is "".
func resource[T, L any, PT object[T], PL list[L]](group rest.Interface, name string) func(namespace string) Resource[PT, PL] {
	return func(namespace string) Resource[PT, PL] { return clientWithList[T, L, PT, PL](group, name, namespace) }
}

// clientWithList returns a client for objects of type T, whose list has the type L.
func clientWithList[T, L any, PT object[T], PL list[L]](group rest.Interface, name, namespace string) *gentype.ClientWithList[PT, PL] {
	return gentype.NewClientWithList(name, group, runtime.NewParameterCodec(Scheme()), namespace,
		func() PT { return new(T) }, func() PL { return new(L) }, gentype.PrefersProtobuf[PT]())
}

// clientWithoutList returns a client for objects of type T that cannot list them.
func clientWithoutList[T any, PT object[T]](group rest.Interface, name, namespace string) *gentype.Client[PT] {
	return gentype.NewClient(name, group, runtime.NewParameterCodec(Scheme()), namespace, func() PT { return new(T) }, gentype.PrefersProtobuf[PT]())
}

// A serviceAccountClient adds the token subresource to the generic client.
type serviceAccountClient struct {
	*gentype.Client[*corev1.ServiceAccount]
}

func (a serviceAccountClient) CreateToken(ctx context.Context, name string, request *authenticationv1.TokenRequest, opts metav1.CreateOptions) (*authenticationv1.TokenRequest, error) {
	issued := new(authenticationv1.TokenRequest)
	err := a.GetClient().Post().UseProtobufAsDefault().
		Namespace(a.GetNamespace()).Resource("serviceaccounts").Name(name).SubResource("token").
		VersionedParams(&opts, runtime.NewParameterCodec(Scheme())).Body(request).Do(ctx).Into(issued)
	return issued, err
}
