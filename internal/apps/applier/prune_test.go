package applier_test

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
)

func TestPruningRetainsData(t *testing.T) {
	_, cfg := api(t)

	t.Run("a bound claim and its volume, whatever the reclaim policy", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		const volume = `---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: static}, spec: {storageClassName: fast, capacity: {storage: 1Gi},
  accessModes: [ReadWriteOnce], hostPath: {path: /srv}, claimRef: {namespace: default, name: retain}}}
`
		r.update(docs(t, volume+claim("retain", "")+claim("delete", "")+claim("unbound", "")))
		c.awaitPresent("persistentvolumeclaims/delete")
		c.provision("delete", "Delete")
		c.await("persistentvolumeclaims/retain", "{.status.phase}", "Bound")
		before := map[string]string{}
		for _, object := range []string{"persistentvolumeclaims/retain", "persistentvolumeclaims/delete", "persistentvolumes/static"} {
			before[object] = c.awaitPresent(object)
		}
		c.awaitPresent("persistentvolumeclaims/unbound")
		r.update(nil)
		c.awaitAbsent("persistentvolumeclaims/unbound")
		r.awaitIdle(t)
		for object, uid := range before {
			c.want(object, identity, uid)
		}
		c.delete("persistentvolumeclaims/retain")
		c.awaitAbsent("persistentvolumes/static")
	})

	t.Run("claims and Secrets are detached through a chain of owners", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(docs(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: root}}"))
		c.awaitPresent("configmaps/root")
		c.create("configmaps", "{apiVersion: v1, kind: ConfigMap, metadata: {name: middle, "+c.ownedBy("configmaps/root")+"}}")
		c.create("secrets", "{apiVersion: v1, kind: Secret, metadata: {name: password, "+c.ownedBy("configmaps/middle")+"}}")
		c.create("persistentvolumeclaims", claim("direct", c.ownedBy("configmaps/middle")))
		c.create("statefulsets.apps", statefulSet("chained", c.ownedBy("configmaps/middle")))
		c.await("persistentvolumeclaims/v-chained-0", "{.metadata.ownerReferences[*].name}", "chained")
		c.create("pods", "{apiVersion: v1, kind: Pod, metadata: {name: scratch, "+c.ownedBy("configmaps/middle")+"}, spec: {containers: [{name: c, image: i}], "+
			"volumes: [{name: v, ephemeral: {volumeClaimTemplate: {"+claimSpec+"}}}]}}")
		c.awaitPresent("persistentvolumeclaims/scratch-v")

		r.update(nil)
		for _, object := range []string{"configmaps/middle", "statefulsets.apps/chained", "pods/chained-0", "persistentvolumeclaims/scratch-v"} {
			c.awaitAbsent(object)
		}
		for _, object := range []string{"persistentvolumeclaims/direct", "persistentvolumeclaims/v-chained-0", "secrets/password"} {
			c.want(object, "{.metadata.ownerReferences}{.metadata.deletionTimestamp}", "")
		}
	})

	t.Run("the annotation, and a pause", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(docs(t, `{apiVersion: v1, kind: ConfigMap, metadata: {name: exempt, annotations: {holdfast.dev/prune: "false"}}}`+
			"\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: plain}}"))
		exempt, plain := c.awaitPresent("configmaps/exempt"), c.awaitPresent("configmaps/plain")
		r.Update(applier.Desired{})
		r.awaitIdle(t)
		c.want("configmaps/plain", identity, plain)
		r.update(nil)
		c.awaitAbsent("configmaps/plain")
		c.want("configmaps/exempt", identity, exempt)
		c.patch("configmaps/exempt", "{metadata: {annotations: {holdfast.dev/prune: null}}}")
		c.awaitAbsent("configmaps/exempt")
	})

	t.Run("a larger claim template expands the claims", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		class := func(expandable string) string {
			return "---\n{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: example.com/p, allowVolumeExpansion: " + expandable + "}\n"
		}
		r.update(docs(t, class("false")+statefulSet("db", "")))
		set := c.awaitPresent("statefulsets.apps/db")
		c.awaitPresent("persistentvolumeclaims/v-db-0")
		c.provision("v-db-0", "Delete")
		larger := strings.NewReplacer("1Gi", "5Gi", "image: db", "image: db2").Replace(statefulSet("db", ""))
		r.update(docs(t, class("false")+larger))
		awaitText(t, r.warned, "cannot expand claim v-db-0 to 5Gi")
		r.update(docs(t, class("true")+larger))
		c.await("persistentvolumeclaims/v-db-0", "{.spec.resources.requests.storage}", "5Gi")
		c.want("statefulsets.apps/db", identity+" {.spec.template.spec.containers[0].image}", set+" db2")
		eventually(t, func() string { return r.warned() + r.reported() })

		r.update(docs(t, class("true")+strings.Replace(larger, "ReadWriteOnce", "ReadWriteMany", 1)))
		awaitText(t, r.reported, "deleting it with kubectl instead erases the data of its claims")
	})

	t.Run("a deleted claim that a static pod still uses is a warning", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		c.create("persistentvolumeclaims", claim("doomed", "finalizers: [example.com/in-use]"))
		c.provision("doomed", "Delete")
		r.update(docs(t, "{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {containers: [{name: c, image: i}], "+
			"volumes: [{name: v, persistentVolumeClaim: {claimName: doomed}}]}}"))
		r.awaitIdle(t)
		c.delete("persistentvolumeclaims/doomed")
		awaitText(t, r.warned, "a.yaml:1: Pod default/app: spec.volumes[0]: claim default/doomed is being deleted: its data is deleted")
		c.patch("persistentvolumes/doomed", "{spec: {persistentVolumeReclaimPolicy: Retain}}")
		awaitText(t, r.warned, "the data remains in PersistentVolume doomed")
	})

	t.Run("Helm's deletions", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(nil)
		shop := types.NamespacedName{Namespace: "default", Name: "shop"}
		const member = "annotations: {meta.helm.sh/release-name: shop, meta.helm.sh/release-namespace: default}"
		c.create("secrets", "{apiVersion: v1, kind: Secret, metadata: {name: revision, labels: {owner: helm, name: shop}}}")
		c.create("secrets", "{apiVersion: v1, kind: Secret, metadata: {name: shop, "+member+"}}")
		c.create("statefulsets.apps", statefulSet("shop", member))
		password, data := c.awaitPresent("secrets/shop"), c.awaitPresent("persistentvolumeclaims/v-shop-0")
		claims := must(r.ReleaseClaims(t.Context(), shop, nil))
		for _, resource := range []string{"statefulsets.apps", "secrets"} {
			deletion := applier.HelmDeletion{Resource: schema.ParseGroupResource(resource), Namespace: "default", Name: "shop", Release: shop, Claims: claims, Uninstall: true}
			if err := r.DeleteForHelm(t.Context(), deletion); err != nil {
				t.Fatal(err)
			}
		}
		c.want("pods/shop-0", identity, "absent")
		c.delete("secrets/revision")
		r.awaitIdle(t)
		c.want("secrets/shop", identity, password)
		c.want("persistentvolumeclaims/v-shop-0", identity, data)
		c.delete("persistentvolumeclaims/v-shop-0")
		c.awaitAbsent("secrets/shop")
	})

	// An administrator can store an untrusted revision too, as a backup tool does.
	untrusted := func(release string) string {
		return "{apiVersion: v1, kind: Secret, metadata: {name: " + release + `.v1, labels: {owner: helm, name: ` + release +
			`, status: deployed, version: "1", holdfast.dev/untrusted-revision: "1"}}}`
	}
	memberOf := func(release string) string {
		return "annotations: {meta.helm.sh/release-name: " + release + ", meta.helm.sh/release-namespace: default}"
	}

	t.Run("an untrusted release takes over only in its namespace", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		elsewhere := cluster{t, c.client, "kube-public"}
		const role = "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: %s, metadata: {name: %s, %s}}\n"
		r.update(docs(t, `
{apiVersion: v1, kind: ConfigMap, metadata: {name: taken}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: taken, namespace: kube-public}}
`+fmt.Sprintf(role, "ClusterRole", "taken", "")+fmt.Sprintf(role, "Role", "taken", "")+fmt.Sprintf(role, "Role", "exported", memberOf("users"))))
		const (
			taken       = "roles.rbac.authorization.k8s.io/taken"
			exported    = "roles.rbac.authorization.k8s.io/exported"
			clusterRole = "clusterroles.rbac.authorization.k8s.io/taken"
		)
		before := map[string]string{"configmaps/taken": c.awaitPresent("configmaps/taken"), taken: c.awaitPresent(taken)}
		c.awaitPresent(exported)
		c.awaitPresent(clusterRole)
		elsewhere.awaitPresent("configmaps/taken")

		c.create("secrets", untrusted("users"))
		takeOver := "{metadata: {" + memberOf("users") + "}}"
		for _, object := range []string{"configmaps/taken", taken, clusterRole} {
			c.patch(object, takeOver)
		}
		elsewhere.patch("configmaps/taken", takeOver)

		r.update(nil)
		elsewhere.awaitAbsent("configmaps/taken")
		c.awaitAbsent(clusterRole)
		c.awaitAbsent(exported) // the release only has the name that the Role's annotation has always had
		r.awaitIdle(t)
		for object, uid := range before {
			c.want(object, identity+`{.metadata.labels.holdfast\.dev/manifest}`, uid)
		}
	})

	t.Run("an untrusted release retains what a removed chart has left to it", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(nil)
		c.create("secrets", untrusted("wiki"))
		c.create("secrets", "{apiVersion: v1, kind: Secret, metadata: {name: wiki, "+memberOf("wiki")+"}}")
		password := c.awaitPresent("secrets/wiki")
		wiki := types.NamespacedName{Namespace: "default", Name: "wiki"}
		deletion := applier.HelmDeletion{Resource: schema.ParseGroupResource("secrets"), Namespace: "default", Name: "wiki", Release: wiki, Uninstall: true}
		if err := r.DeleteForHelm(t.Context(), deletion); err != nil {
			t.Fatal(err)
		}
		r.awaitIdle(t)
		c.want("secrets/wiki", identity, password)
		c.delete("secrets/wiki.v1")
		c.awaitAbsent("secrets/wiki")
	})
}

const application = `---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, externalTrafficPolicy: Local, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Secret, metadata: {name: filled}, data: {key: ""}}
---
{apiVersion: v1, kind: Secret, metadata: {name: plain}, stringData: {a: b}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: hook}, webhooks: [
  {name: v.example.com, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {caBundle: Cg==, service: {name: hook, namespace: default}}}]}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {managedBy: example.com/test,
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: one}]}}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: expiring}, spec: {managedBy: example.com/test, ttlSecondsAfterFinished: 0,
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: other}]}}}}
`

func TestReturningDocuments(t *testing.T) {
	_, cfg := api(t)
	const (
		webhook   = "validatingwebhookconfigurations.admissionregistration.k8s.io/hook"
		addresses = "{.spec.clusterIP} {.spec.ports[0].nodePort} {.spec.healthCheckNodePort}"
		finished  = `{status: {startTime: "2026-01-01T00:00:00Z", completionTime: "2026-01-01T00:00:01Z", succeeded: 1,
  conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True", lastTransitionTime: "2026-01-01T00:00:01Z"}]}}`
	)
	files := applier.Config{StateFile: filepath.Join(t.TempDir(), "applied.json"), TombstoneFile: filepath.Join(t.TempDir(), "pruned.json"), Remember: time.Hour}

	t.Run("the application is as it was, also after a restart", func(t *testing.T) {
		c, r := newCluster(t, cfg), startWith(t, cfg, files)
		r.update(docs(t, application))
		c.awaitPresent(webhook)
		c.patch(webhook, "{webhooks: [{name: v.example.com, clientConfig: {caBundle: bXktY2E=}}]}")
		c.patch("secrets/filled", "{data: {key: c2VjcmV0}}")
		c.patch("jobs.batch/migrate", finished, "status")
		c.patch("jobs.batch/expiring", finished, "status")
		c.awaitAbsent("jobs.batch/expiring")
		r.awaitIdle(t)
		service, job := c.field("services/web", addresses), c.awaitPresent("jobs.batch/migrate")

		r.update(nil)
		for _, object := range []string{"services/web", "secrets/plain", "roles.rbac.authorization.k8s.io/reader", webhook} {
			c.awaitAbsent(object)
		}
		r.stop()
		r = startWith(t, cfg, files)
		r.update(docs(t, application))
		c.await(webhook, "{.webhooks[0].clientConfig.caBundle}", "bXktY2E=")
		r.awaitIdle(t)
		c.want(webhook, "{.webhooks[0].clientConfig.caBundle}", "bXktY2E=")
		c.want("services/web", addresses, service)
		c.want("secrets/filled", "{.data.key}", "c2VjcmV0")
		c.want("jobs.batch/migrate", identity, job)
		c.want("jobs.batch/expiring", identity, "absent")

		// A node port that another Service took costs only the port.
		r.update(nil)
		c.awaitAbsent("services/web")
		ip, nodePort := strings.Fields(service)[0], strings.Fields(service)[1]
		c.create("services", "{apiVersion: v1, kind: Service, metadata: {name: rival}, spec: {type: NodePort, ports: [{port: 80, nodePort: "+nodePort+"}]}}")
		r.update(docs(t, strings.Replace(application, "image: one", "image: two", 1)))
		c.await("services/web", "{.spec.clusterIP}", ip)
		c.await("jobs.batch/migrate", "{.spec.template.spec.containers[0].image}", "two")
		eventually(t, r.reported)
	})

	t.Run("what is remembered expires", func(t *testing.T) {
		files.Remember = 200 * time.Millisecond
		c, r := newCluster(t, cfg), startWith(t, cfg, files)
		r.update(nil)
		c.awaitAbsent("secrets/filled")
	})

	t.Run("a workload returns only when its pods have stopped", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		workload := func(name string) string {
			return strings.NewReplacer("spec: {containers", "spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers",
				"metadata: {labels", "metadata: {finalizers: [example.com/stopping], labels").Replace(deployment(name, "one", ""))
		}
		pods := func() string { return c.field("pods", "{.items[*].metadata.labels.app}") }
		r.update(docs(t, workload("old")))
		awaitText(t, pods, "old")
		r.update(nil)
		c.await("deployments.apps/old", "{.metadata.finalizers[0]}", "foregroundDeletion")
		r.update(docs(t, workload("old")+deployment("last", "one", "replicas: 0")))
		c.awaitPresent("deployments.apps/last")
		if got := pods() + r.reported(); got != "old" {
			t.Fatalf("pods and problems while the old pod stops: %q", got)
		}
		c.patch("pods/"+c.field("pods", "{.items[0].metadata.name}"), "{metadata: {finalizers: null}}")
		c.awaitPresent("deployments.apps/old")
	})
}

func TestSharedFields(t *testing.T) {
	_, cfg := api(t)

	t.Run("a removed service account is reset", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		plain := deployment("account", "one", "replicas: 0")
		r.update(docs(t, strings.Replace(plain, "spec: {containers", "spec: {serviceAccountName: admin, containers", 1)))
		c.await("deployments.apps/account", "{.spec.template.spec.serviceAccountName}", "admin")
		r.update(docs(t, plain))
		c.await("deployments.apps/account", "{.spec.template.spec.serviceAccountName}", "")
	})

	t.Run("an empty value yields to another manager", func(t *testing.T) {
		const address = "{.subsets[*].addresses[*].ip}"
		endpoints := func(version, subsets string) string {
			// When the endpoints controller starts, it deletes the Endpoints without a Service, unless they have this annotation.
			const election = "annotations: {control-plane.alpha.kubernetes.io/leader: one}"
			return "{apiVersion: v1, kind: Endpoints, metadata: {name: leader, " + election + ", labels: {version: " + version + "}}, subsets: " + subsets + "}"
		}
		subsets := func(ip string) string { return "[{addresses: [{ip: " + ip + "}], ports: [{port: 5432}]}]" }
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(docs(t, endpoints("one", "[]")))
		c.awaitPresent("endpoints/leader")
		c.patch("endpoints/leader", "subsets: "+subsets("10.0.0.1"))
		r.awaitIdle(t)
		c.want("endpoints/leader", address, "10.0.0.1")

		r.stop()
		r = start(t, cfg)
		r.update(docs(t, endpoints("two", "[]")))
		c.await("endpoints/leader", "{.metadata.labels.version}", "two")
		c.want("endpoints/leader", address, "10.0.0.1")

		r.update(docs(t, endpoints("two", subsets("10.0.0.2"))))
		c.await("endpoints/leader", address, "10.0.0.2")
		r.update(docs(t, endpoints("two", "[]")))
		c.await("endpoints/leader", address, "")
	})

	t.Run("an empty value in a list item yields, and its neighbours are reverted", func(t *testing.T) {
		const env = "{.spec.template.spec.containers[0].env[*].value}"
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(docs(t, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: item}, spec: {replicas: 0, selector: {matchLabels: {app: item}},
  template: {metadata: {labels: {app: item}}, spec: {containers: [{name: c, image: i, env: [{name: A, value: file}, {name: B, value: ""}]}]}}}}`))
		c.awaitPresent("deployments.apps/item")
		c.patch("deployments.apps/item", "{spec: {template: {spec: {containers: [{name: c, env: [{name: A, value: other}, {name: B, value: other}]}]}}}}")
		c.await("deployments.apps/item", env, "file other")
	})

	t.Run("a new certificate replaces an injected one", func(t *testing.T) {
		const (
			webhook     = "validatingwebhookconfigurations.admissionregistration.k8s.io/hook"
			certificate = "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t"
		)
		c, r := newCluster(t, cfg), start(t, cfg)
		for _, bundle := range []string{"Cg==", certificate} {
			r.update(docs(t, strings.Replace(application, "Cg==", bundle, 1)))
			c.await(webhook, "{.webhooks[0].clientConfig.caBundle}", bundle)
			c.patch(webhook, "{webhooks: [{name: v.example.com, clientConfig: {caBundle: bXktY2E=}}]}")
			r.awaitIdle(t)
			c.want(webhook, "{.webhooks[0].clientConfig.caBundle}", "bXktY2E=")
		}
	})

	// If each return counted as a revert, the last would wait for hours.
	t.Run("an object that was deleted while frozen returns without a backoff", func(t *testing.T) {
		c, r := newCluster(t, cfg), startWith(t, cfg, applier.Config{MaxRetry: 24 * time.Hour})
		const stopped = "{apiVersion: v1, kind: ConfigMap, metadata: {name: stopped}}\n"
		for i := range 20 {
			round := "round-" + strconv.Itoa(i)
			documents := docs(t, stopped+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: rounds}, data: {last: "+round+"}}\n")
			r.Update(applier.Desired{Documents: documents, Frozen: sets.New(documents[0].Key)})
			c.await("configmaps/rounds", "{.data.last}", round)
			if i > 0 {
				c.delete("configmaps/stopped")
			}
			r.update(documents)
			c.awaitPresent("configmaps/stopped")
		}
	})

	t.Run("a field that keeps changing is a warning", func(t *testing.T) {
		c, r := newCluster(t, cfg), startWith(t, cfg, applier.Config{MaxRetry: time.Minute})
		r.update(docs(t, deployment("contested", "one", "replicas: 0")))
		for range 3 {
			c.await("deployments.apps/contested", "{.spec.template.spec.containers[0].image}", "one")
			c.patch("deployments.apps/contested", "{spec: {template: {spec: {containers: [{name: c, image: two}]}}}}")
		}
		awaitText(t, r.warned, "a.yaml:10: Deployment default/contested: spec.template.spec.containers[0].image: operator keeps changing this field")
		r.update(docs(t, deployment("contested", "two", "replicas: 0")))
		eventually(t, r.warned)
	})
}
