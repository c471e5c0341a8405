package apikinds

import (
	"cmp"
	"fmt"
	"strings"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/apiextensions-apiserver/pkg/crdserverscheme"
	"k8s.io/apiextensions-apiserver/pkg/registry/customresource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// CheckCustomResources validates the custom resources among docs as the API server would. It uses the
// CustomResourceDefinitions among docs, or else the installed definitions.
// A resource whose definition is missing has a problem with
// [manifest.ReasonUnsupported].
func CheckCustomResources(docs []manifest.Document, installed ...apiextensionsv1.CustomResourceDefinition) map[manifest.Key][]manifest.Problem {
	crds := map[schema.GroupKind]*apiextensionsv1.CustomResourceDefinition{}
	for _, crd := range installed {
		crds[schema.GroupKind{Group: crd.Spec.Group, Kind: crd.Spec.Names.Kind}] = &crd
	}

	for _, d := range docs {
		if crd, ok := d.Object.(*apiextensionsv1.CustomResourceDefinition); ok {
			crds[schema.GroupKind{Group: crd.Spec.Group, Kind: crd.Spec.Names.Kind}] = crd
		}
	}

	all := map[manifest.Key][]manifest.Problem{}
	for _, d := range docs {
		if obj, ok := d.Object.(*unstructured.Unstructured); ok {
			if problems := checkCustomResource(d, obj.DeepCopy(), crds[d.GVK.GroupKind()]); len(problems) > 0 {
				all[d.Key] = problems
			}
		}
	}
	return all
}

// FluxRemedy returns the remedy for a document of Flux that has no definition, or "" for another document. With
// only its definition, such a document would be applied and have no effect.
func FluxRemedy(d manifest.Document) shellword.Remedy {
	switch {
	case !strings.HasSuffix(d.Key.Group, ".toolkit.fluxcd.io"):
		return ""
	case d.Key.Kind == "HelmRelease", d.Key.Kind == "HelmRepository":
		return "only Flux acts on it: install Flux with its controllers, or replace the HelmRelease and its source by a HelmChart of helm.cattle.io/v1"
	default:
		return "only Flux acts on it: install Flux with its controllers"
	}
}

func checkCustomResource(d manifest.Document, obj *unstructured.Unstructured, crd *apiextensionsv1.CustomResourceDefinition) []manifest.Problem {
	if crd == nil {
		return []manifest.Problem{d.Problem(manifest.ReasonUnsupported, "kind",
			fmt.Sprintf("no CustomResourceDefinition for kind %q of %q", d.GVK.Kind, d.GVK.GroupVersion()),
			cmp.Or(FluxRemedy(d), "add it to the manifests, or use --crds-from-node or --skip-unknown-kinds"))}
	}

	if !apihelpers.HasServedCRDVersion(crd, d.GVK.Version) {
		return []manifest.Problem{d.Problem(manifest.ReasonInvalid, "apiVersion",
			fmt.Sprintf("CustomResourceDefinition %s does not serve version %q", crd.Name, d.GVK.Version), "use one of its served versions")}
	}

	structural, validator, err := compile(crd, d.GVK.Version)
	if err != nil {
		return []manifest.Problem{d.Problem(manifest.ReasonInvalid, "kind", fmt.Sprintf("schema of CustomResourceDefinition %s: %v", crd.Name, err), "")}
	}

	var problems []manifest.Problem
	delete(obj.Object, "status")
	for _, path := range pruning.PruneWithOptions(obj.Object, structural, true, structuralschema.UnknownFieldPathOptions{TrackUnknownFieldPaths: true}) {
		problems = append(problems, d.Problem(manifest.ReasonUnknownField, path, "unknown field", shellword.Remedyf("see the schema in CustomResourceDefinition %s", crd.Name)))
	}
	defaulting.PruneNonNullableNullsWithoutDefaults(obj.Object, structural)
	defaulting.Default(obj.Object, structural)
	// The scope affects only metadata.namespace, which the applier adjusts.
	strategy := customresource.NewStrategy(crdserverscheme.NewUnstructuredObjectTyper(), obj.GetNamespace() != "", d.GVK, validator, nil, structural, nil, nil, nil)
	for _, e := range strategy.Validate(request.NewContext(), obj) {
		// The errors of rules at the root have the path "<nil>".
		problems = append(problems, d.Problem(manifest.ReasonInvalid, strings.TrimPrefix(e.Field, "<nil>"), manifest.ErrorMessage(e), ""))
	}
	return problems
}

// compile returns the schema of one version of a CRD in the two forms that validation needs.
func compile(crd *apiextensionsv1.CustomResourceDefinition, version string) (*structuralschema.Structural, validation.SchemaValidator, error) {
	external, err := apihelpers.GetSchemaForVersion(crd, version)
	if err != nil {
		return nil, nil, err
	}
	// A valid v1 CRD has a schema for every version.
	var props apiextensions.JSONSchemaProps
	if err := apiextensionsv1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(external.OpenAPIV3Schema, &props, nil); err != nil {
		return nil, nil, err
	}
	structural, err := structuralschema.NewStructural(&props)
	if err != nil {
		return nil, nil, err
	}
	validator, _, err := validation.NewSchemaValidator(&props)
	return structural, validator, err
}
