package clusterexport

import (
	"bufio"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// parse reads YAML documents as kubectl does.
func parse(t *testing.T, text string) (objects []*object) {
	t.Helper()
	documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text)))
	for {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return objects
		}
		testkit.Must(t, err)
		obj := &object{}
		testkit.Must(t, yaml.Unmarshal(document, &obj.Object))
		if obj.Object != nil {
			objects = append(objects, obj)
		}
	}
}

// sourceOf returns a node called edge. Each object's UID is its name, unless it has one.
func sourceOf(t *testing.T, text string) Source {
	t.Helper()
	objects := parse(t, text)
	for _, obj := range objects {
		if obj.GetUID() == "" {
			obj.SetUID(types.UID(obj.GetName()))
		}
	}
	return Source{Objects: objects, Config: nodeconfig.Config{NodeName: "edge"}, PodsDir: "/nonexistent/pods"}
}

// planOf exports a source to the node "host".
func planOf(t *testing.T, source Source) *Plan {
	t.Helper()
	var before []*object
	for _, obj := range source.Objects {
		before = append(before, obj.DeepCopy())
	}
	plan, err := NewPlan(source, "host")
	testkit.Must(t, err)
	if diff := cmp.Diff(before, source.Objects); diff != "" {
		t.Errorf("NewPlan modified its source (-before +after):\n%s", diff)
	}
	return plan
}

// exported returns the objects that kubectl reads from a plan's files.
func exported(t *testing.T, plan *Plan) (objects []*object) {
	t.Helper()
	for _, f := range plan.Files {
		content, err := f.marshal()
		testkit.Must(t, err)
		objects = append(objects, parse(t, string(content))...)
	}
	return objects
}

// notes returns a line for each subject, except those on settings, which every plan has.
func notes(plan *Plan) (lines []string) {
	for _, n := range plan.Notes {
		for _, subject := range n.Subjects {
			if n.Code != topicSetting.code {
				lines = append(lines, n.Code+": "+subject)
			}
		}
	}
	return lines
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func TestOmit(t *testing.T) {
	const (
		deleted  = `deletionTimestamp: "2026-01-01T00:00:00Z"`
		defaults = `labels: {kubernetes.io/bootstrapping: rbac-defaults}`
		rbac     = `apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole`
		operator = `ownerReferences: [{apiVersion: example.com/v1, kind: Database, name: db, uid: db, controller: true}]`
	)
	for name, c := range map[string]struct {
		objects     []string
		want, notes []string
	}{
		"built-in objects": {objects: []string{
			`apiVersion: v1, kind: Namespace, metadata: {name: kube-system, labels: {kubernetes.io/metadata.name: kube-system}}`,
			`apiVersion: v1, kind: Node, metadata: {name: edge, labels: {kubernetes.io/os: linux, zone: attic}}`,
			`apiVersion: v1, kind: Service, metadata: {name: kubernetes, namespace: default}`,
			`apiVersion: v1, kind: ConfigMap, metadata: {name: kube-root-ca.crt, namespace: shop}`,
			`apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: system-node-critical}`,
			`apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: leader, namespace: shop}`,
			`apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local-path, labels: {holdfast.dev/configured: ""}}`,
		}, notes: []string{"NodeLabel: zone=attic", "StorageClass: StorageClass local-path"}},
		"a copy of a default role": {objects: []string{
			rbac + `, metadata: {name: view, ` + defaults + `}`,
			rbac + `, metadata: {name: my-view, ` + defaults + `}`,
			rbac + `, metadata: {name: "system:my-addon"}`,
		}, want: []string{"ClusterRole my-view", "ClusterRole system:my-addon"}},
		"default service accounts": {objects: []string{
			`apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: kube-public}`,
			`apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: default}, imagePullSecrets: [{name: registry}]`,
			`apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: shop}`,
		}, want: []string{"ServiceAccount default/default", "ServiceAccount shop/default"}},
		"an operator's state, but not its workloads": {objects: []string{
			`apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: shop, ` + operator + `}`,
			`apiVersion: v1, kind: Secret, metadata: {name: password, namespace: shop, ` + operator + `}`,
		}, want: []string{"Secret shop/password"}},
		"endpoints without a selector": {objects: []string{
			`apiVersion: v1, kind: Service, metadata: {name: inside, namespace: shop}, spec: {selector: {app: a}}`,
			`apiVersion: v1, kind: Endpoints, metadata: {name: inside, namespace: shop}`,
			`apiVersion: v1, kind: Endpoints, metadata: {name: outside, namespace: shop}`,
		}, want: []string{"Endpoints shop/outside", "Service shop/inside"}},
		"a namespace that is being deleted": {objects: []string{
			`apiVersion: v1, kind: Namespace, metadata: {name: old, ` + deleted + `}`,
			`apiVersion: v1, kind: Secret, metadata: {name: s, namespace: old}`,
		}},
		"pods that would run again": {objects: []string{
			`apiVersion: v1, kind: Pod, metadata: {name: once, namespace: shop}, spec: {restartPolicy: Never}, status: {phase: Succeeded}`,
			`apiVersion: batch/v1, kind: Job, metadata: {name: hook, namespace: shop, annotations: {helm.sh/hook: pre-install}}`,
		}, notes: []string{"EndedPod: Pod shop/once"}},
		"objects that kubectl would read as lists": {objects: []string{
			`apiVersion: example.com/v1, kind: Widget, metadata: {name: list, namespace: shop}, items: [{` + rbac + `}]`,
			`apiVersion: example.com/v1, kind: Widget, metadata: {name: merged, namespace: shop}, "<<": {items: [{` + rbac + `}]}`,
		}, notes: []string{"ListLikeObject: Widget shop/list", "ListLikeObject: Widget shop/merged"}},
		"accounts": {objects: []string{
			`apiVersion: v1, kind: Namespace, metadata: {name: holdfast-accounts}`,
			`apiVersion: v1, kind: ServiceAccount, metadata: {name: ann, namespace: holdfast-accounts}`,
			`apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: "holdfast.dev:account:ann", namespace: shop}`,
		}, notes: []string{"Account: ServiceAccount holdfast-accounts/ann"}},
	} {
		t.Run(name, func(t *testing.T) {
			plan := planOf(t, sourceOf(t, documents(c.objects...)))
			var got []string
			for _, obj := range exported(t, plan) {
				got = append(got, describe(obj))
			}
			equal(t, "objects", got, c.want)
			equal(t, "notes", notes(plan), c.notes)
		})
	}
}

// documents joins objects that are each written as the fields of a YAML flow mapping.
func documents(objects ...string) string { return "{" + strings.Join(objects, "}\n---\n{") + "}\n" }

func TestOrder(t *testing.T) {
	want := []string{
		`apiVersion: v1, kind: Namespace, metadata: {name: a}`,
		`apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: b}, spec: {group: example.com, names: {kind: WidgetClass}}`,
		`apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: c}`,
		`apiVersion: v1, kind: ServiceAccount, metadata: {name: d}`,
		`apiVersion: v1, kind: Secret, metadata: {name: e}`,
		`apiVersion: v1, kind: PersistentVolume, metadata: {name: f}`,
		`apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: g}`,
		`apiVersion: example.com/v1, kind: WidgetClass, metadata: {name: h}`,
		`apiVersion: v1, kind: Pod, metadata: {name: i}`,
		`apiVersion: v1, kind: LimitRange, metadata: {name: j}`,
		`apiVersion: apps/v1, kind: Deployment, metadata: {name: k}`,
		`apiVersion: v1, kind: Pod, metadata: {name: l}, spec: {containers: [{env: [{name: A}, {name: A}]}]}`,
		`apiVersion: v1, kind: ResourceQuota, metadata: {name: m}`,
		`apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: z}`,
	}
	slices.Reverse(want)
	var got string
	for _, obj := range exported(t, planOf(t, sourceOf(t, documents(want...)))) {
		got += obj.GetName()
	}
	equal(t, "order", got, "abcdefghijklmz")
}

func TestImages(t *testing.T) {
	images := []runtimehost.StoredImage{
		{Name: "example.com/loaded:1", Digests: []string{"example.com/loaded@sha256:1"}, Pinned: true},
		{Name: "example.com/loaded:latest", Digests: []string{"example.com/loaded@sha256:1"}, Pinned: true},
		{Name: "example.com/pulled:1"},
		{Name: runtimehost.DemoImage, Pinned: true},
		{Name: runtimehost.PauseImage, Pinned: true},
	}
	want := []string{"example.com/loaded:1", "example.com/loaded:latest", "example.com/loaded@sha256:1"}
	equal(t, "images", planOf(t, Source{Images: images}).Images, want)

	source := sourceOf(t, documents(`apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: holdfast.local/demo}]}`))
	source.Images = images
	equal(t, "images with a demo pod", planOf(t, source).Images, append(want, runtimehost.DemoImage))
}

func TestImageFileVolume(t *testing.T) {
	source := sourceOf(t, documents(`apiVersion: v1, kind: PersistentVolume, metadata: {name: pv}, spec: {local: {path: /my pool/pv/data}}`))
	source.ImageFiles = sets.New("pv")
	equal(t, "notes", notes(planOf(t, source)),
		[]string{`ImageFileVolume: PersistentVolume pv: /my\040pool/pv/disk.img /my\040pool/pv/fs ext4 loop,nofail 0 0`})
}
