package manifest

import (
	"fmt"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/kubernetes/pkg/apis/certificates"
	certificatesconversion "k8s.io/kubernetes/pkg/apis/certificates/v1"
	certificatesvalidation "k8s.io/kubernetes/pkg/apis/certificates/validation"
	"k8s.io/kubernetes/pkg/apis/core"
	coreconversion "k8s.io/kubernetes/pkg/apis/core/v1"
	"k8s.io/kubernetes/pkg/apis/core/validation"
	"k8s.io/kubernetes/pkg/apis/node"
	nodeconversion "k8s.io/kubernetes/pkg/apis/node/v1"
	nodevalidation "k8s.io/kubernetes/pkg/apis/node/validation"
	"k8s.io/kubernetes/pkg/apis/scheduling"
	schedulingconversion "k8s.io/kubernetes/pkg/apis/scheduling/v1"
	schedulingvalidation "k8s.io/kubernetes/pkg/apis/scheduling/validation"
	"k8s.io/kubernetes/pkg/apis/storage"
	storageconversion "k8s.io/kubernetes/pkg/apis/storage/v1"
	storagevalidation "k8s.io/kubernetes/pkg/apis/storage/validation"
	"k8s.io/kubernetes/pkg/capabilities" //nolint:depguard // validation reads this setting of the process, whose default rejects privileged pods

	podutil "k8s.io/kubernetes/pkg/api/pod"
)

// DefaultNamespace is the namespace of an object that specifies none.
const DefaultNamespace = corev1.NamespaceDefault

// A Kind describes one version of a built-in kind to a [Parser].
type Kind struct {
	GVK schema.GroupVersionKind
	// Scheme provides the kind's external and internal types, defaults and conversions.
	Scheme     *runtime.Scheme
	Namespaced bool
	// Validate checks a defaulted object of the internal type, which it may modify.
	Validate func(internal runtime.Object) field.ErrorList
}

// isCustom reports whether k stands for a custom resource, of which only the GVK is known.
func (k Kind) isCustom() bool { return k.Scheme == nil }

// New returns a parser for Pods and the kinds that a static pod can refer to.
//
// It allows privileged pods in upstream's validation. That is a process-wide
// setting, and the first caller to set it wins.
func New() *Parser {
	const allowPrivileged = true
	const noBandwidthLimit = 0
	capabilities.Setup(allowPrivileged, noBandwidthLimit)
	scheme := runtime.NewScheme()
	// The groups' install packages would also link the alpha and beta versions.
	groups := runtime.NewSchemeBuilder(
		certificates.AddToScheme, certificatesconversion.AddToScheme,
		core.AddToScheme, coreconversion.AddToScheme,
		node.AddToScheme, nodeconversion.AddToScheme,
		scheduling.AddToScheme, schedulingconversion.AddToScheme,
		storage.AddToScheme, storageconversion.AddToScheme,
	)
	utilruntime.Must(groups.AddToScheme(scheme))
	kind := func(gv schema.GroupVersion, name string, namespaced bool, validate func(runtime.Object) field.ErrorList) Kind {
		return Kind{GVK: gv.WithKind(name), Scheme: scheme, Namespaced: namespaced, Validate: validate}
	}
	v1 := corev1.SchemeGroupVersion
	return &Parser{coreKinds: []Kind{
		kind(v1, "Pod", true, validatePod),
		kind(v1, "Namespace", false, asValidator(validation.ValidateNamespace)),
		kind(v1, "ConfigMap", true, asValidator(validation.ValidateConfigMap)),
		kind(v1, "Secret", true, asValidator(validation.ValidateSecret)),
		kind(v1, "ServiceAccount", true, asValidator(validation.ValidateServiceAccount)),
		kind(v1, "PersistentVolume", false, asValidator(validatePersistentVolume)),
		kind(v1, "PersistentVolumeClaim", true, asValidator(validateClaim)),
		kind(storagev1.SchemeGroupVersion, "StorageClass", false, asValidator(storagevalidation.ValidateStorageClass)),
		kind(schedulingv1.SchemeGroupVersion, "PriorityClass", false, asValidator(schedulingvalidation.ValidatePriorityClass)),
		kind(nodev1.SchemeGroupVersion, "RuntimeClass", false, asValidator(nodevalidation.ValidateRuntimeClass)),
		kind(certificatesv1.SchemeGroupVersion, "ClusterTrustBundle", false, asValidator(validateTrustBundle)),
	}}
}

// WithAllKinds returns a parser that also accepts the API's other built-in kinds,
// listed with the preferred version first, and custom resources.
func (p *Parser) WithAllKinds(kinds []Kind) *Parser {
	all := *p
	all.extraKinds = kinds
	return &all
}

// CoreKinds returns a parser that accepts only the kinds of [New].
func (p *Parser) CoreKinds() *Parser { return p.WithAllKinds(nil) }

// find returns the first kind that matches.
func (p *Parser) find(match func(gvk schema.GroupVersionKind) bool) (Kind, bool) {
	for _, kinds := range [][]Kind{p.coreKinds, p.extraKinds} {
		if i := slices.IndexFunc(kinds, func(k Kind) bool { return match(k.GVK) }); i >= 0 {
			return kinds[i], true
		}
	}
	return Kind{}, false
}

// findExact returns the kind with this apiVersion and name.
func (p *Parser) findExact(apiVersion, name string) (Kind, bool) {
	return p.find(func(gvk schema.GroupVersionKind) bool {
		return gvk.Kind == name && gvk.GroupVersion().String() == apiVersion
	})
}

// findByName returns the preferred version of the kind with this name, in any group.
func (p *Parser) findByName(name string) (Kind, bool) {
	return p.find(func(gvk schema.GroupVersionKind) bool { return gvk.Kind == name })
}

// asValidator adapts a typed validation function to Kind.Validate.
func asValidator[T runtime.Object](f func(T) field.ErrorList) func(runtime.Object) field.ErrorList {
	return func(obj runtime.Object) field.ErrorList { return f(obj.(T)) }
}

func validatePod(obj runtime.Object) field.ErrorList {
	pod := obj.(*core.Pod)
	opts := podutil.GetValidationOptionsFromPodSpecAndMeta(&pod.Spec, nil, &pod.ObjectMeta, nil)
	errs := withoutRedundantMountErrors(pod, validation.ValidatePodCreate(pod, opts))
	if len(pod.Spec.SchedulingGates) > 0 {
		errs = append(errs, field.Forbidden(field.NewPath("spec", "schedulingGates"),
			"a static pod is not scheduled, so the gates would have no effect"))
	}
	return errs
}

// withoutRedundantMountErrors drops "volume not found" errors for mounts of a volume that exists
// but is invalid. Upstream reports both.
func withoutRedundantMountErrors(pod *core.Pod, errs field.ErrorList) field.ErrorList {
	return slices.DeleteFunc(errs, func(e *field.Error) bool {
		mount := strings.Contains(e.Field, ".volumeMounts[") || strings.Contains(e.Field, ".volumeDevices[")
		if e.Type != field.ErrorTypeNotFound || !mount {
			return false
		}
		return slices.ContainsFunc(pod.Spec.Volumes, func(v core.Volume) bool {
			return v.Name == e.BadValue
		})
	})
}

func validatePersistentVolume(pv *core.PersistentVolume) field.ErrorList {
	return validation.ValidatePersistentVolume(pv, validation.ValidationOptionsForPersistentVolume(pv, nil))
}

func validateClaim(claim *core.PersistentVolumeClaim) field.ErrorList {
	return validation.ValidatePersistentVolumeClaim(claim, validation.ValidationOptionsForPersistentVolumeClaim(claim, nil))
}

func validateTrustBundle(bundle *certificates.ClusterTrustBundle) field.ErrorList {
	return certificatesvalidation.ValidateClusterTrustBundle(bundle, certificatesvalidation.ValidateClusterTrustBundleOptions{})
}

// systemKinds are served by the API but created only by the node itself.
var systemKinds = []schema.GroupKind{
	{Kind: "Node"},
	{Kind: "Event"},
	{Group: "events.k8s.io", Kind: "Event"},
	{Group: "certificates.k8s.io", Kind: "PodCertificateRequest"},
}

// resolve returns the kind of a document, or the reason why it is unsupported.
func (p *Parser) resolve(apiVersion, name string) (Kind, *Problem) {
	if k, ok := p.findExact(apiVersion, name); ok {
		return k, nil
	}
	gvk := schema.FromAPIVersionAndKind(apiVersion, name)
	_, builtinGroup := p.find(func(known schema.GroupVersionKind) bool { return known.Group == gvk.Group })
	other, hasOtherVersion := p.findByName(name)
	problem := &Problem{Reason: ReasonUnsupported, Field: "kind", Message: fmt.Sprintf("unknown kind %q of %q", name, apiVersion)}
	acceptsAllKinds := p.extraKinds != nil
	isCustomGroup := !builtinGroup && strings.Contains(gvk.Group, ".") // a CRD's group always has a dot
	isCustomResource := isCustomGroup && gvk.Version != ""
	names := p.kindNames()

	switch {
	case slices.Contains(systemKinds, gvk.GroupKind()):
		problem.Message = name + " objects are created by the node"
		problem.Hint = "remove the document"
	case gvk.Group == "kustomize.config.k8s.io" && acceptsAllKinds:
		problem.Message = "a " + name + " is not an API object"
		problem.Hint = "put it in a directory as kustomization.yaml"
	case acceptsAllKinds && isCustomResource:
		return Kind{GVK: gvk}, nil
	case hasOtherVersion:
		problem.Field = "apiVersion"
		problem.Hint = withSuggestion(other.GVK.GroupVersion().String(), "")
		problem.Message = fmt.Sprintf("%s is not a version of %s", quoteOr(apiVersion, "an empty value"), name)
	case name == "List" && apiVersion == "v1": // a top-level list does not get here
		problem.Message = "a list in a list"
		problem.Hint = "put its items into the outer list"
	case Nearest(name, names) != "":
		problem.Hint = withSuggestion(Nearest(name, names), "")
	case acceptsAllKinds || len(content.IsCIdentifier(name)) > 0:
		problem.Hint = "`kubectl api-resources` lists the served kinds"
	default:
		problem.Message = name + " is not supported by this source"
		problem.Hint = "apply it with kubectl"
	}
	return Kind{}, problem
}

func (p *Parser) kindNames() []string {
	var names []string
	for _, k := range slices.Concat(p.coreKinds, p.extraKinds) {
		names = append(names, k.GVK.Kind)
	}
	return names
}

func quoteOr(s, empty string) string {
	if s == "" {
		return empty
	}
	return fmt.Sprintf("%q", s)
}
