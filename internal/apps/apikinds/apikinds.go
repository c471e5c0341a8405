// Package apikinds extends the manifest parser to every kind that the embedded
// API server serves. It validates objects with the server's own create
// strategies, so the result needs no running server.
//
// The package is separate from manifest because it links every API group, which
// the kubelet-only binary must not.
package apikinds

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/install"
	"k8s.io/apiextensions-apiserver/pkg/registry/customresourcedefinition"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	aggregatorscheme "k8s.io/kube-aggregator/pkg/apiserver/scheme"
	apiservicestrategy "k8s.io/kube-aggregator/pkg/registry/apiservice"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	apiservice "k8s.io/kubernetes/pkg/api/service"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingadmissionpolicy"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingadmissionpolicybinding"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingwebhookconfiguration"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingadmissionpolicy"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingadmissionpolicybinding"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingwebhookconfiguration"
	"k8s.io/kubernetes/pkg/registry/apps/controllerrevision"
	"k8s.io/kubernetes/pkg/registry/apps/daemonset"
	"k8s.io/kubernetes/pkg/registry/apps/deployment"
	"k8s.io/kubernetes/pkg/registry/apps/replicaset"
	"k8s.io/kubernetes/pkg/registry/apps/statefulset"
	"k8s.io/kubernetes/pkg/registry/autoscaling/horizontalpodautoscaler"
	"k8s.io/kubernetes/pkg/registry/batch/cronjob"
	"k8s.io/kubernetes/pkg/registry/batch/job"
	"k8s.io/kubernetes/pkg/registry/certificates/certificates"
	"k8s.io/kubernetes/pkg/registry/coordination/lease"
	"k8s.io/kubernetes/pkg/registry/core/endpoint"
	"k8s.io/kubernetes/pkg/registry/core/limitrange"
	"k8s.io/kubernetes/pkg/registry/core/podtemplate"
	"k8s.io/kubernetes/pkg/registry/core/replicationcontroller"
	"k8s.io/kubernetes/pkg/registry/core/resourcequota"
	"k8s.io/kubernetes/pkg/registry/core/service"
	"k8s.io/kubernetes/pkg/registry/discovery/endpointslice"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/flowschema"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/prioritylevelconfiguration"
	"k8s.io/kubernetes/pkg/registry/networking/ingress"
	"k8s.io/kubernetes/pkg/registry/networking/ingressclass"
	"k8s.io/kubernetes/pkg/registry/networking/ipaddress"
	"k8s.io/kubernetes/pkg/registry/networking/networkpolicy"
	"k8s.io/kubernetes/pkg/registry/networking/servicecidr"
	"k8s.io/kubernetes/pkg/registry/policy/poddisruptionbudget"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrole"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrolebinding"
	"k8s.io/kubernetes/pkg/registry/rbac/role"
	"k8s.io/kubernetes/pkg/registry/rbac/rolebinding"
	"k8s.io/kubernetes/pkg/registry/resource/deviceclass"
	"k8s.io/kubernetes/pkg/registry/resource/devicetaintrule"
	"k8s.io/kubernetes/pkg/registry/resource/resourceclaim"
	"k8s.io/kubernetes/pkg/registry/resource/resourceclaimtemplate"
	"k8s.io/kubernetes/pkg/registry/resource/resourceslice"
	"k8s.io/kubernetes/pkg/registry/storage/csidriver"
	"k8s.io/kubernetes/pkg/registry/storage/csinode"
	"k8s.io/kubernetes/pkg/registry/storage/csistoragecapacity"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattachment"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattributesclass"
	"k8s.io/kubernetes/pkg/registry/storagemigration/storagemigration"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"

	// The strategies convert and validate through legacyscheme.
	_ "k8s.io/kubernetes/pkg/apis/admissionregistration/install"
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/resource/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"
	_ "k8s.io/kubernetes/pkg/apis/storagemigration/install"
)

// NewParser returns a parser for all built-in kinds and for custom resources.
func NewParser() *manifest.Parser {
	extensions := runtime.NewScheme()
	install.Install(extensions)
	crd := kind("apiextensions.k8s.io/v1", "CustomResourceDefinition", customresourcedefinition.NewStrategy(extensions))
	crd.Scheme = extensions
	apiService := kind("apiregistration.k8s.io/v1", "APIService", apiservicestrategy.NewStrategy(aggregatorscheme.Scheme))
	apiService.Scheme = aggregatorscheme.Scheme

	const (
		admission  = "admissionregistration.k8s.io/v1"
		networking = "networking.k8s.io/v1"
		rbac       = "rbac.authorization.k8s.io/v1"
		resource   = "resource.k8s.io/v1"
		storage    = "storage.k8s.io/v1"
	)
	return manifest.New().WithAllKinds([]manifest.Kind{
		kind("apps/v1", "Deployment", deployment.Strategy),
		kind("apps/v1", "StatefulSet", statefulset.Strategy),
		kind("apps/v1", "DaemonSet", daemonset.Strategy),
		kind("apps/v1", "ReplicaSet", replicaset.Strategy),
		kind("apps/v1", "ControllerRevision", controllerrevision.Strategy),
		kind("batch/v1", "Job", job.Strategy),
		kind("batch/v1", "CronJob", cronjob.Strategy),
		kind("v1", "ReplicationController", replicationcontroller.Strategy),
		kind("v1", "PodTemplate", podtemplate.Strategy),
		kind("v1", "Service", serviceStrategy{service.Strategy}),
		kind("v1", "Endpoints", endpoint.Strategy),
		kind("v1", "LimitRange", limitrange.Strategy),
		kind("v1", "ResourceQuota", resourcequota.Strategy),
		kind("autoscaling/v2", "HorizontalPodAutoscaler", horizontalpodautoscaler.Strategy),
		kind("autoscaling/v1", "HorizontalPodAutoscaler", horizontalpodautoscaler.Strategy),
		kind("certificates.k8s.io/v1", "CertificateSigningRequest", certificates.Strategy),
		kind("policy/v1", "PodDisruptionBudget", poddisruptionbudget.Strategy),
		kind("coordination.k8s.io/v1", "Lease", lease.Strategy),
		kind("discovery.k8s.io/v1", "EndpointSlice", endpointslice.Strategy),
		kind("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", flowschema.Strategy),
		kind("flowcontrol.apiserver.k8s.io/v1", "PriorityLevelConfiguration", prioritylevelconfiguration.Strategy),
		kind(networking, "Ingress", ingress.Strategy),
		kind(networking, "IngressClass", ingressclass.Strategy),
		kind(networking, "NetworkPolicy", networkpolicy.Strategy),
		kind(networking, "IPAddress", ipaddress.Strategy),
		kind(networking, "ServiceCIDR", servicecidr.Strategy),
		kind(rbac, "Role", role.Strategy),
		kind(rbac, "RoleBinding", rolebinding.Strategy),
		kind(rbac, "ClusterRole", clusterrole.Strategy),
		kind(rbac, "ClusterRoleBinding", clusterrolebinding.Strategy),
		kind(storage, "CSIDriver", csidriver.Strategy),
		kind(storage, "CSINode", csinode.Strategy),
		kind(storage, "VolumeAttachment", volumeattachment.Strategy),
		kind(storage, "CSIStorageCapacity", csistoragecapacity.Strategy),
		kind(storage, "VolumeAttributesClass", volumeattributesclass.Strategy),
		kind("storagemigration.k8s.io/v1", "StorageVersionMigration", storagemigration.Strategy),
		kind(resource, "DeviceClass", deviceclass.Strategy),
		kind(resource, "DeviceTaintRule", devicetaintrule.Strategy),
		kind(resource, "ResourceClaim", resourceclaim.NewStrategy(adminNamespaces{}, nil)),
		kind(resource, "ResourceClaimTemplate", resourceclaimtemplate.NewStrategy(adminNamespaces{})),
		kind(resource, "ResourceSlice", resourceslice.Strategy),
		kind(admission, "MutatingWebhookConfiguration", mutatingwebhookconfiguration.Strategy),
		kind(admission, "ValidatingWebhookConfiguration", validatingwebhookconfiguration.Strategy),
		// Without an authorizer, these skip checking that the user may read the policy's parameters.
		kind(admission, "MutatingAdmissionPolicy", mutatingadmissionpolicy.NewStrategy(nil, nil)),
		kind(admission, "MutatingAdmissionPolicyBinding", mutatingadmissionpolicybinding.NewStrategy(nil, nil, nil)),
		kind(admission, "ValidatingAdmissionPolicy", validatingadmissionpolicy.NewStrategy(nil, nil)),
		kind(admission, "ValidatingAdmissionPolicyBinding", validatingadmissionpolicybinding.NewStrategy(nil, nil, nil)),
		crd,
		apiService,
	})
}

// kind describes a kind that is validated like a create request.
func kind(apiVersion, name string, strategy rest.RESTCreateStrategy) manifest.Kind {
	gvk := schema.FromAPIVersionAndKind(apiVersion, name)
	return manifest.Kind{
		GVK: gvk, Scheme: legacyscheme.Scheme, Namespaced: strategy.NamespaceScoped(),
		Validate: func(obj runtime.Object) field.ErrorList {
			ctx := request.WithRequestInfo(request.NewContext(), &request.RequestInfo{APIGroup: gvk.Group, APIVersion: gvk.Version})
			rest.FillObjectMetaSystemFields(obj.(metav1.Object)) // a Job's selector is generated from its UID
			strategy.PrepareForCreate(ctx, obj)
			return rest.ValidateCreate(ctx, obj, strategy)
		},
	}
}

// adminNamespaces is a stub client in which every namespace allows a ResourceClaim to request admin access
// to devices. That access depends on a label of the real namespace, which only the server can check.
type adminNamespaces struct{ typedcorev1.NamespaceInterface }

func (adminNamespaces) Get(context.Context, string, metav1.GetOptions) (*corev1.Namespace, error) {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{resourcev1.DRAAdminNamespaceLabelKey: "true"}}}, nil
}

// serviceStrategy fills in the fields that validation requires, but that upstream
// sets in the Service storage rather than in the strategy.
type serviceStrategy struct{ declarativeStrategy }

type declarativeStrategy interface {
	rest.RESTCreateStrategy
	rest.DeclarativeValidationStrategy
}

func (s serviceStrategy) PrepareForCreate(ctx context.Context, obj runtime.Object) {
	svc := obj.(*core.Service)
	if svc.Spec.ClusterIP != "" && len(svc.Spec.ClusterIPs) == 0 {
		svc.Spec.ClusterIPs = []string{svc.Spec.ClusterIP}
	}
	if apiservice.NeedsHealthCheck(svc) && svc.Spec.HealthCheckNodePort == 0 {
		svc.Spec.HealthCheckNodePort = 30000 // stands in for an allocated port
	}
	s.declarativeStrategy.PrepareForCreate(ctx, obj)
}
