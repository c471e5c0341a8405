// Package kubeapitest adapts client-go's fake clientset to a kubeapi.Client.
package kubeapitest

import (
	"context"

	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/watchlist"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
)

// Client returns a Client whose requests go to a clientset.
func Client(set kubernetes.Interface) *kubeapi.Client {
	return &kubeapi.Client{
		Pods:                   func(ns string) kubeapi.Pods { return set.CoreV1().Pods(ns) },
		ConfigMaps:             func(ns string) kubeapi.ConfigMaps { return set.CoreV1().ConfigMaps(ns) },
		Secrets:                func(ns string) kubeapi.Secrets { return set.CoreV1().Secrets(ns) },
		Services:               func(ns string) kubeapi.Services { return set.CoreV1().Services(ns) },
		Events:                 func(ns string) kubeapi.Events { return set.CoreV1().Events(ns) },
		PersistentVolumeClaims: func(ns string) kubeapi.PersistentVolumeClaims { return set.CoreV1().PersistentVolumeClaims(ns) },
		Leases:                 func(ns string) kubeapi.Leases { return set.CoordinationV1().Leases(ns) },
		PodCertificateRequests: func(ns string) kubeapi.PodCertificateRequests { return set.CertificatesV1().PodCertificateRequests(ns) },
		ResourceClaims:         func(ns string) kubeapi.ResourceClaims { return set.ResourceV1().ResourceClaims(ns) },
		ServiceAccounts:        func(ns string) kubeapi.ServiceAccounts { return set.CoreV1().ServiceAccounts(ns) },

		Nodes:                      set.CoreV1().Nodes(),
		PersistentVolumes:          set.CoreV1().PersistentVolumes(),
		RuntimeClasses:             set.NodeV1().RuntimeClasses(),
		CSIDrivers:                 set.StorageV1().CSIDrivers(),
		CSINodes:                   set.StorageV1().CSINodes(),
		VolumeAttachments:          set.StorageV1().VolumeAttachments(),
		CertificateSigningRequests: set.CertificatesV1().CertificateSigningRequests(),
		ClusterTrustBundles:        set.CertificatesV1().ClusterTrustBundles(),
		ResourceSlices:             set.ResourceV1().ResourceSlices(),
		TokenReviews:               set.AuthenticationV1().TokenReviews(),
		SubjectAccessReviews:       set.AuthorizationV1().SubjectAccessReviews(),

		ServerVersion: func(context.Context) (*version.Info, error) { return set.Discovery().ServerVersion() },
		NoWatchList:   watchlist.DoesClientNotSupportWatchListSemantics(set),
	}
}
