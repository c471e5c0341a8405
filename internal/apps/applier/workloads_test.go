package applier_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// deployment returns a Deployment with further fields of its spec.
func deployment(name, image, spec string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  %[3]s
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {containers: [{name: c, image: %[2]s}]}
`, name, image, spec)
}

const marker = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: marker}, data: {n0: '%d'}}\n"

// must returns v, and panics on an error so that it can wrap any call.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestWorkloads(t *testing.T) {
	kube, cfg := api(t)
	ctx, get := t.Context(), metav1.GetOptions{}
	deployments := kube.AppsV1().Deployments("default")

	// apply updates the documents and waits until they have been reconciled.
	version := 0
	apply := func(t *testing.T, r *running, text string) {
		t.Helper()
		version++
		r.update(docs(t, text+fmt.Sprintf(marker, version)))
		testkit.Until(t, "the marker is applied", func() bool {
			cm, err := kube.CoreV1().ConfigMaps("default").Get(ctx, "marker", get)
			return err == nil && cm.Data["n0"] == fmt.Sprint(version)
		})
		r.awaitIdle(t)
	}
	wantDeployment := func(t *testing.T, name, want string) {
		t.Helper()
		eventually(t, func() string {
			d, err := deployments.Get(ctx, name, get)
			if err != nil {
				return err.Error()
			}
			return cmp.Diff(fmt.Sprint(*d.Spec.Replicas, " ", d.Spec.Template.Spec.Containers[0].Image), want)
		})
	}
	scale := func(name string, replicas int32) {
		s := &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: autoscalingv1.ScaleSpec{Replicas: replicas}}
		must(deployments.UpdateScale(ctx, name, s, metav1.UpdateOptions{FieldManager: "scaler"}))
	}
	wantProblem := func(t *testing.T, r *running, want string) {
		t.Helper()
		testkit.Until(t, "a problem with "+want, func() bool { return strings.Contains(r.reported(), want) })
	}

	t.Run("every served kind can be parsed", func(t *testing.T) {
		lists := must(discovery.ServerPreferredResources(kube.Discovery()))
		for _, list := range discovery.FilteredBy(discovery.SupportsAllVerbs{Verbs: []string{"list", "patch"}}, lists) {
			for _, r := range list.APIResources {
				text := fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: x}}", list.GroupVersion, r.Kind)
				result := parser.Parse("a.yaml", []byte(text))
				if len(apikinds.CheckCustomResources(result.Documents)) > 0 {
					t.Errorf("%s is taken for a custom resource", text)
				}
				for _, p := range result.Problems {
					if p.Reason == manifest.ReasonUnsupported && !strings.Contains(p.Message, "created by the node") || strings.Contains(p.Message, "internal error") {
						t.Error(p)
					}
				}
			}
		}
	})

	t.Run("drift is reverted and status updates are ignored", func(t *testing.T) {
		r := start(t, cfg)
		apply(t, r, deployment("drift", "one", "replicas: 0"))
		scale("drift", 3)
		wantDeployment(t, "drift", "0 one")
		r.awaitIdle(t)
		before := r.requests.Load()
		must(deployments.Patch(ctx, "drift", types.MergePatchType, []byte(`{"status":{"collisionCount":5}}`), metav1.PatchOptions{}, "status"))
		r.awaitIdle(t)
		if n := r.requests.Load() - before; n != 0 {
			t.Errorf("a status update caused %d requests", n)
		}
	})

	t.Run("an autoscaler owns replicas", func(t *testing.T) {
		const hpa = "---\n{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, " +
			"spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}\n"
		r := start(t, cfg)
		apply(t, r, deployment("web", "one", "replicas: 2")+hpa)
		wantDeployment(t, "web", "2 one")
		apply(t, r, deployment("web", "one", "")+hpa)
		wantDeployment(t, "web", "2 one") // not reset to the default
		scale("web", 4)
		apply(t, r, deployment("web", "two", "replicas: 2")+hpa)
		wantDeployment(t, "web", "4 two")
		apply(t, r, deployment("web", "two", "replicas: 0")+hpa)
		wantDeployment(t, "web", "0 two")
		apply(t, r, deployment("web", "two", "replicas: 2")+hpa)
		wantDeployment(t, "web", "2 two")
		scale("web", 3)
		r.awaitIdle(t)
		wantDeployment(t, "web", "3 two")
		apply(t, r, deployment("web", "two", "replicas: 2"))
		wantDeployment(t, "web", "2 two")
	})

	t.Run("the last accepted version is maintained across restarts", func(t *testing.T) {
		state := filepath.Join(t.TempDir(), "applied.json")
		r := startWithState(t, cfg, state)
		apply(t, r, deployment("kept", "one", "replicas: 0"))
		rejected := docs(t, strings.ReplaceAll(deployment("kept", "two", "replicas: 0"), "app: kept", "app: other"))
		r.update(rejected)
		wantProblem(t, r, "spec.selector")
		r.stop()
		scale("kept", 2)
		r = startWithState(t, cfg, state)
		r.update(rejected)
		wantProblem(t, r, "spec.selector")
		wantDeployment(t, "kept", "0 one")
		if saved := must(applier.Accepted(state, parser)); len(saved) != 1 || !strings.Contains(string(saved[0].Written), `"one"`) {
			t.Errorf("accepted documents: %v", saved)
		}
	})

	t.Run("a frozen object is neither changed nor pruned", func(t *testing.T) {
		r := start(t, cfg)
		apply(t, r, deployment("old", "one", "replicas: 0"))
		edited := docs(t, deployment("old", "two", "replicas: 0"))
		for _, documents := range [][]manifest.Document{edited, nil} {
			r.Update(applier.Desired{Documents: documents, Frozen: sets.New(edited[0].Key), Prune: true})
			r.awaitIdle(t)
			wantDeployment(t, "old", "0 one")
		}
		apply(t, r, deployment("new", "one", "replicas: 0"))
		eventually(t, func() string { _, err := deployments.Get(ctx, "old", get); return gone(err) })
	})

	t.Run("an expired Job does not run again", func(t *testing.T) {
		job := func(image string) string {
			return "---\n{apiVersion: batch/v1, kind: Job, metadata: {name: once}, spec: {suspend: true, ttlSecondsAfterFinished: 1, " +
				"template: {spec: {restartPolicy: Never, containers: [{name: c, image: " + image + ", args: ['a && b > c']}]}}}}\n"
		}
		jobs, state := kube.BatchV1().Jobs("default"), filepath.Join(t.TempDir(), "applied.json")
		r := startWithState(t, cfg, state)
		apply(t, r, job("one"))
		if err := jobs.Delete(ctx, "once", metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}); err != nil {
			t.Fatal(err)
		}
		apply(t, r, job("one"))
		r.stop()
		r = startWithState(t, cfg, state)
		apply(t, r, job("one"))
		if _, err := jobs.Get(ctx, "once", get); gone(err) != "" {
			t.Fatal(gone(err))
		}
		apply(t, r, job("two"))
		testkit.Eventually(t, "the edited Job", func() error { _, err := jobs.Get(ctx, "once", get); return err })
	})

	t.Run("the update strategy can change", func(t *testing.T) {
		r := start(t, cfg)
		for _, step := range [][2]string{{"", "RollingUpdate"}, {"strategy: {type: Recreate}", "Recreate"}, {"", "RollingUpdate"}} {
			apply(t, r, deployment("strategy", "one", "replicas: 0\n  "+step[0]))
			wantDeployment(t, "strategy", "0 one")
			eventually(t, func() string {
				return cmp.Diff(string(must(deployments.Get(ctx, "strategy", get)).Spec.Strategy.Type), step[1]) + r.reported()
			})
		}
	})

	t.Run("the update strategy of an autoscaled workload can change", func(t *testing.T) {
		const hpa = "---\n{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: scaled}, " +
			"spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: scaled}}}\n"
		r := start(t, cfg)
		for _, step := range [][2]string{{"", "RollingUpdate"}, {"strategy: {type: Recreate}", "Recreate"}, {"", "RollingUpdate"}} {
			apply(t, r, deployment("scaled", "one", "replicas: 2\n  "+step[0])+hpa)
			wantDeployment(t, "scaled", "2 one")
			eventually(t, func() string {
				return cmp.Diff(string(must(deployments.Get(ctx, "scaled", get)).Spec.Strategy.Type), step[1]) + r.reported()
			})
		}
	})

	t.Run("duplicate environment variables", func(t *testing.T) {
		r := start(t, cfg)
		apply(t, r, deployment("env", "one, env: [{name: A, value: a}, {name: B, value: b}, {name: A, value: c}]", "replicas: 0"))
		wantDeployment(t, "env", "0 one")
		want := []corev1.EnvVar{{Name: "B", Value: "b"}, {Name: "A", Value: "c"}}
		if diff := cmp.Diff(must(deployments.Get(ctx, "env", get)).Spec.Template.Spec.Containers[0].Env, want); diff != "" {
			t.Errorf("env (-got +want):\n%s", diff)
		}
	})

	t.Run("an adopted workload survives its release", func(t *testing.T) {
		r := start(t, cfg)
		apply(t, r, deployment("mine", "one", "replicas: 0"))
		wantDeployment(t, "mine", "0 one")
		unlabel := fmt.Appendf(nil, `{"metadata":{"labels":{%q:null}}}`, applier.Label)
		must(deployments.Patch(ctx, "mine", types.MergePatchType, unlabel, metav1.PatchOptions{}))
		label := func() string { return must(deployments.Get(ctx, "mine", get)).Labels[applier.Label] }
		testkit.Until(t, "it is adopted", func() bool { return label() == applier.LabelAdopted })
		apply(t, r, "")
		testkit.Until(t, "it is released", func() bool { return label() == "" })
		wantDeployment(t, "mine", "0 one")
	})

	t.Run("a StatefulSet's claims and their namespace are retained", func(t *testing.T) {
		r := start(t, cfg)
		apply(t, r, `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: data}
spec:
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: db}]}}
  volumeClaimTemplates:
  - {metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: data}}
`)
		claims := kube.CoreV1().PersistentVolumeClaims("data")
		testkit.Until(t, "the set owns its claim", func() bool {
			claim, err := claims.Get(ctx, "v-db-0", get)
			return err == nil && len(claim.OwnerReferences) > 0
		})
		apply(t, r, "")
		eventually(t, func() string { _, err := kube.AppsV1().StatefulSets("data").Get(ctx, "db", get); return gone(err) })
		r.awaitIdle(t)
		if claim := must(claims.Get(ctx, "v-db-0", get)); claim.DeletionTimestamp != nil || len(claim.OwnerReferences) > 0 {
			t.Errorf("the claim is not retained: %+v", claim.ObjectMeta)
		}
		terminating := func() bool {
			ns, err := kube.CoreV1().Namespaces().Get(ctx, "data", get)
			return gone(err) == "" || ns.DeletionTimestamp != nil
		}
		if terminating() {
			t.Fatal("the namespace is deleted")
		}
		if err := claims.Delete(ctx, "v-db-0", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "the empty namespace is pruned", terminating)
	})

	t.Run("custom resources", func(t *testing.T) {
		const (
			gadget = "---\n{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}, spec: {size: 1}}\n"
			crd    = `---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`
		)
		client := dynamic.NewForConfigOrDie(cfg)
		gadgets := client.Resource(schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "gadgets"}).Namespace("default")
		crds := client.Resource(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"})
		r := start(t, cfg)
		apply(t, r, gadget+deployment("beside", "one", "replicas: 0")) // also checks that a missing kind is not polled for
		wantProblem(t, r, `a.yaml:2: Gadget g: kind: the API server does not serve kind "Gadget" of "example.com/v1"`)
		wantDeployment(t, "beside", "0 one")

		apply(t, r, gadget+crd)
		testkit.Eventually(t, "the resource", func() error { _, err := gadgets.Get(ctx, "g", get); return err })
		eventually(t, r.reported)

		foreign := must(gadgets.Get(ctx, "g", get))
		foreign.Object["metadata"] = map[string]any{"name": "foreign"}
		must(gadgets.Create(ctx, foreign, metav1.CreateOptions{}))
		apply(t, r, "")
		eventually(t, func() string { _, err := gadgets.Get(ctx, "g", get); return gone(err) })
		r.awaitIdle(t)
		if must(crds.Get(ctx, "gadgets.example.com", get)).GetDeletionTimestamp() != nil {
			t.Fatal("a CRD with an object is deleted")
		}
		if err := gadgets.Delete(ctx, "foreign", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		eventually(t, func() string { _, err := crds.Get(ctx, "gadgets.example.com", get); return gone(err) })

		// A CRD that another client installs resolves the problem too.
		apply(t, r, gadget)
		wantProblem(t, r, "does not serve")
		must(crds.Patch(ctx, "gadgets.example.com", types.ApplyPatchType, docs(t, crd)[0].Written, metav1.PatchOptions{FieldManager: "helm"}))
		testkit.Eventually(t, "the resource", func() error { _, err := gadgets.Get(ctx, "g", get); return err })
	})
}
