package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A crdSample is the usage of a node without pods that has large CustomResourceDefinitions, each with
// one object and a watcher.
type crdSample struct {
	Rest usage `json:"rest"`
	// Applied is the memory after a `kubectl apply` and a fetch of OpenAPI v2, and the CPU time of both.
	Applied usage `json:"applied"`
}

// withCRDs measures a contender with CustomResourceDefinitions, if it has an API.
func (m *meter) withCRDs(ctx context.Context, fail context.CancelCauseFunc) error {
	api, ok := m.contender.(apiContender)
	if !ok {
		return nil
	}
	m.begin("%d CRDs", m.job.Method.CRDs)
	if err := m.start(ctx, fail); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, m.job.Method.Rest+2*stepTimeout)
	defer cancel()
	for i := range m.job.Method.CRDs {
		if err := api.addCRD(ctx, newCRD(i)); err != nil {
			return err
		}
	}
	if !retry.Sleep(ctx, m.job.Method.Rest) {
		return ctx.Err()
	}
	before, err := procfs.Processes()
	if err != nil {
		return err
	}
	if err := api.apply(ctx, m.job.Holdfast); err != nil {
		return err
	}
	after, err := procfs.Processes()
	if err != nil {
		return err
	}
	rest := components(before, os.Getpid())
	applied := since(rest, components(after, os.Getpid()))
	delete(applied, "exited") // kubectl
	m.CRDs = &crdSample{Rest: sample{Components: since(rest, rest)}.total(), Applied: sample{Components: applied}.total()}
	return nil
}

// newCRD returns a definition of 200 KB with a thousand fields, which is the size of a kind that
// contains a pod template.
func newCRD(index int) *apiextensionsv1.CustomResourceDefinition {
	group := fmt.Sprintf("g%d.example.com", index)
	schema := apiextensionsv1.JSONSchemaProps{Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{"spec": newSchema(group, 3)}}
	return &apiextensionsv1.CustomResourceDefinition{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apiextensions.k8s.io/v1", Kind: "CustomResourceDefinition"},
		ObjectMeta: metav1.ObjectMeta{Name: "things." + group},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: group, Scope: apiextensionsv1.ClusterScoped,
			Names: apiextensionsv1.CustomResourceDefinitionNames{Plural: "things", Kind: "Thing"},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{
				Name: "v1", Served: true, Storage: true, Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &schema},
			}},
		},
	}
}

func newSchema(path string, depth int) apiextensionsv1.JSONSchemaProps {
	if depth == 0 {
		return apiextensionsv1.JSONSchemaProps{Type: "string", Description: path + strings.Repeat(" has a long description.", 5)}
	}
	schema := apiextensionsv1.JSONSchemaProps{Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{}}
	for i := range 10 {
		name := fmt.Sprint("f", i)
		schema.Properties[name] = newSchema(path+"."+name, depth-1)
	}
	return schema
}

// addCRD creates a definition and one object, and watches its kind until ctx is done.
func (c *cluster) addCRD(ctx context.Context, crd *apiextensionsv1.CustomResourceDefinition) error {
	client := c.client.RESTClient()
	create := func(path string, body []byte) error {
		return client.Post().AbsPath(path).SetHeader("Content-Type", "application/json").Body(body).Do(ctx).Error()
	}
	definition, err := json.Marshal(crd)
	if err != nil {
		return err
	}
	if err := create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition); err != nil {
		return fmt.Errorf("create %s: %w", crd.Name, err)
	}
	path := "/apis/" + crd.Spec.Group + "/v1/things"
	object := fmt.Appendf(nil, `{"apiVersion": "%s/v1", "kind": "Thing", "metadata": {"name": "one"}}`, crd.Spec.Group)
	if err := poll(ctx, func() error { return create(path, object) }); err != nil {
		return fmt.Errorf("create an object of %s: %w", crd.Name, err)
	}
	events, err := client.Get().AbsPath(path).Param("watch", "true").Stream(ctx)
	if err != nil {
		return fmt.Errorf("watch %s: %w", crd.Name, err)
	}
	context.AfterFunc(ctx, func() { events.Close() })
	return nil
}

// apply applies a ConfigMap with Holdfast's kubectl, and fetches the document that Helm needs.
func (c *cluster) apply(ctx context.Context, holdfast string) error {
	const file, manifest = "configmap.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: applied}}"
	if err := os.WriteFile(file, []byte(manifest), 0o600); err != nil {
		return err
	}
	_, errApply := output(ctx, holdfast, "kubectl", "--kubeconfig="+c.kubeconfig, "--cache-dir=kubectl-cache", "apply", "-f", file)
	_, errFetch := c.client.Discovery().OpenAPISchema()
	return errors.Join(errApply, errFetch)
}

// crdRows returns the rows of a crdSample.
func crdRows(count int) []row {
	if count == 0 {
		return nil
	}
	newRow := func(label, unit string, value func(*crdSample) float64) row {
		return row{fmt.Sprintf(label, count), unit, func(r *result) (float64, bool) {
			if r.CRDs == nil {
				return 0, false
			}
			return value(r.CRDs), true
		}}
	}
	return []row{
		newRow("anonymous memory, %d CRDs", "MiB", func(s *crdSample) float64 { return mib(s.Rest.Memory) }),
		newRow("anonymous memory after `kubectl apply`, %d CRDs", "MiB", func(s *crdSample) float64 { return mib(s.Applied.Memory) }),
		newRow("CPU of `kubectl apply`, %d CRDs", "s", func(s *crdSample) float64 { return s.Applied.CPU.Seconds() }),
	}
}
