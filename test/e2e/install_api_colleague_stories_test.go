//go:build full

package e2e

import (
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file has the stories of [TestColleague].

const (
	restrictedContainer = "securityContext: {runAsNonRoot: true, runAsUser: 1000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}"
	shopSecret          = "---\n{apiVersion: v1, kind: Secret, metadata: {name: shop}, stringData: {password: example}}\n"
	shopTest            = "---\n{apiVersion: v1, kind: Pod, metadata: {name: check, annotations: {helm.sh/hook: test}}, spec: {restartPolicy: Never," +
		" containers: [{name: c, image: \"" + demoImage + "\", args: [echo, checked], " + restrictedContainer + "}]}}\n"
	// shopKinds selects the objects of shopObjects.
	shopKinds = "deployments,services,configmaps,secrets,persistentvolumeclaims"
)

func shopConfig(version string) string { return configMap("shop", "version: "+version) }

// shopObjects returns an application with data. All of its objects are called "shop".
func shopObjects(version string) string {
	return shopConfig(version) + shopSecret + claimOf("shop", "1Mi") + serviceFor("shop", "shop", 8080) +
		server("shop", restrictedContainer+", "+mountsData, mountsClaim("shop"))
}

// keptByHelm annotates objects so that "helm uninstall" leaves them.
func keptByHelm(docs string) string {
	return strings.ReplaceAll(docs, "metadata: {name:", "metadata: {annotations: {helm.sh/resource-policy: keep}, name:")
}

func (c *colleague) awaitVersion(version string) {
	c.t.Helper()
	c.awaitUser("kubectl get configmap shop -o yaml", "version: "+version)
}

// awaitShop waits until all objects of shopObjects exist, and match a label selector.
func (c *colleague) awaitShop(selector string) {
	c.t.Helper()
	c.awaitUser("kubectl get "+shopKinds+" -o name -l "+selector, "apps/shop", "service/shop", "configmap/shop", "secret/shop", "persistentvolumeclaim/shop")
}

// ownerApplies writes the file of the application "shop", and waits until it is good.
func (c *colleague) ownerApplies(docs, version string) {
	c.t.Helper()
	c.ownerWrites("shop", docs)
	c.awaitVersion(version)
	c.awaitState(c.application("shop"), "Good", "")
}

// ownerLeavesRelease removes the file of the HelmChart "shop", whose release stays, and waits until the node has noticed.
func (c *colleague) ownerLeavesRelease() {
	c.t.Helper()
	c.remove(c.file("shop"))
	testkit.Until(c.t, "the node no longer manages the release", func() bool {
		return !strings.Contains(read(c.t, c.root+"/state/releases.json"), `"`+c.namespace+`/shop"`)
	})
}

// wantRejection runs a Helm command on the release of a HelmChart, which only the administrator may do.
func (c *colleague) wantRejection(command string, args ...string) {
	c.t.Helper()
	if out, err := c.attempt(command, args...); (err != nil) != c.isLimited || strings.Contains(out, "edit the HelmChart") != c.isLimited {
		c.t.Errorf("%s: got %v\n%s", command, err, out)
	}
}

var colleagueStories = []colleagueStory{
	{name: "own-release", steps: []func(*colleague){
		func(c *colleague) { c.do("helm install --wait shop", c.chart(shopObjects("first")+shopTest)) },
		func(c *colleague) { c.do("helm upgrade shop", c.chart(shopObjects("second")+shopTest)) },
		func(c *colleague) {
			c.do("helm test shop")
			c.do("helm rollback shop")
			c.do("kubectl logs deployment/shop")
			c.do("kubectl exec deployment/shop -- /demo echo")
		},
		func(c *colleague) { c.do("helm uninstall --wait shop") },
	}},

	{name: "file-to-release", steps: []func(*colleague){
		func(c *colleague) { c.ownerApplies(shopObjects("first"), "first") },
		func(c *colleague) { c.do("helm install --take-ownership shop", c.chart(shopObjects("first"))) },
		func(c *colleague) { c.ownerApplies(shopObjects("second"), "second") },
		func(c *colleague) {
			c.remove(c.file("shop"))
			c.awaitShop("!holdfast.dev/manifest")
		},
		func(c *colleague) {
			c.do("helm upgrade --force-conflicts shop", c.chart(keptByHelm(shopObjects("third"))))
		},
		// The user hands the objects back.
		func(c *colleague) {
			c.ownerApplies(shopObjects("fourth"), "fourth")
			c.do("helm uninstall shop")
			c.awaitShop("holdfast.dev/manifest")
		},
		func(c *colleague) {
			c.remove(c.file("shop"))
			c.awaitShop("!holdfast.dev/manifest")
		},
	}},

	{name: "kubectl", steps: []func(*colleague){
		func(c *colleague) { c.do("kubectl create configmap shop --from-literal version=users") },
		func(c *colleague) { c.ownerApplies(shopObjects("first"), "first") },
		func(c *colleague) {
			c.do("kubectl patch configmap shop --patch", `{"data": {"version": "users", "further": "users"}}`)
			c.do("kubectl delete service shop")
			c.awaitVersion("first")
			c.awaitUser("kubectl get service shop")
		},
		// The ConfigMap existed before the file, and the user keeps the Service.
		func(c *colleague) {
			c.do("kubectl annotate service shop holdfast.dev/prune=false")
			c.remove(c.file("shop"))
			c.awaitAbsent("deployment/shop -n " + c.namespace)
			c.awaitUser("kubectl get configmaps -o name -l !holdfast.dev/manifest", "configmap/shop")
			c.do("kubectl get service shop")
		},
	}},

	{name: "chart-to-release", steps: []func(*colleague){
		func(c *colleague) { c.ownerApplies(c.helmChart("shop", shopObjects("first")+shopTest), "first") },
		func(c *colleague) {
			c.do("helm test --logs shop")
			c.awaitUser("helm status shop", "Succeeded")
		},
		func(c *colleague) { c.ownerApplies(c.helmChart("shop", shopObjects("second")+shopTest), "second") },
		func(c *colleague) { c.do("helm install --take-ownership users", c.chart(shopObjects("second"))) },
		func(c *colleague) {
			c.remove(c.file("shop"))
			c.awaitUser("helm status shop", "STATUS: uninstalled")
			c.awaitShop("!holdfast.dev/manifest")
		},
	}},

	// The owner's charts have the names of the user's claim and Secret. They get both only after the user's release.
	{name: "same-claim", steps: []func(*colleague){
		func(c *colleague) { c.do("helm install users", c.chart(keptByHelm(claimOf("shop", "1Mi")+shopSecret))) },
		func(c *colleague) {
			c.ownerWrites("claim", c.helmChart("claim", claimOf("shop", "1Mi")))
			c.ownerWrites("secret", c.helmChart("secret", shopSecret))
			c.waitForFileProblem(health.HelmReleaseFailed, c.file("claim"), "belongs to release "+c.namespace+"/users")
			c.waitForFileProblem(health.HelmReleaseFailed, c.file("secret"), "cannot be imported")
		},
		func(c *colleague) {
			c.do("helm uninstall users")
			c.awaitUser("helm status claim", "STATUS: deployed")
			c.awaitUser("helm status secret", "STATUS: deployed")
		},
	}},

	{name: "kept-chart", steps: []func(*colleague){
		func(c *colleague) {
			c.ownerApplies(annotated(c.helmChart("shop", shopConfig("first")), `holdfast.dev/prune: "false"`), "first")
		},
		func(c *colleague) {
			c.ownerLeavesRelease()
			c.do("helm upgrade shop", c.chart(shopConfig("second")))
			c.do("helm rollback shop")
		},
		func(c *colleague) { c.do("helm uninstall shop") },
	}},

	// The user's test leaves a release the owner's, so a HelmChart adopts it, and leaves it again.
	{name: "owners-release", steps: []func(*colleague){
		func(c *colleague) {
			c.holdfast("helm", "install", "-n", c.namespace, "shop", c.chart(shopConfig("first")+shopTest))
			c.do("helm test shop")
		},
		func(c *colleague) { c.ownerApplies(c.helmChart("shop", shopConfig("second")), "second") },
		func(c *colleague) {
			c.ownerLeavesRelease()
			c.do("helm rollback shop 1")
		},
	}},

	{name: "load-balancer", steps: []func(*colleague){
		func(c *colleague) {
			port := map[bool]string{false: "8101", true: "8102"}[c.isLimited]
			c.kubectl("annotate", "namespace", c.namespace, "holdfast.dev/host-ports="+port)
			chart := c.chart("{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: " + port + "}]}}\n" +
				server("shop", restrictedContainer, ""))
			c.do("helm install --wait shop", chart)
			c.do("helm upgrade --wait shop", chart)
		},
		func(c *colleague) { c.do("helm uninstall --wait shop") },
	}},

	{name: "role", exception: exceptRole, steps: []func(*colleague){
		func(c *colleague) {
			const role = "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: shop}}\n"
			if out, err := c.attempt("helm install shop", c.chart(role)); err != nil && !strings.Contains(out, "forbidden") {
				c.t.Errorf("%v\n%s", err, out)
			}
		},
	}},

	{name: "change-of-chart", exception: exceptHelmChart, steps: []func(*colleague){
		func(c *colleague) { c.ownerApplies(c.helmChart("shop", shopConfig("first")), "first") },
		func(c *colleague) { c.ownerApplies(c.helmChart("shop", shopConfig("second")), "second") },
		func(c *colleague) {
			state := func() string {
				return c.kubectl("get", "configmaps,secrets", "-n", c.namespace, "-o", "jsonpath={..uid} {..data.version} {..labels.status}")
			}
			before := state()
			c.wantRejection("helm upgrade shop", c.chart(shopConfig("users")+configMap("further", "k: v")))
			c.wantRejection("helm rollback shop 1")
			if !c.isLimited {
				return
			}
			if got := state(); got != before {
				c.t.Errorf("the rejected commands have changed %s to %s", before, got)
			}

			// Helm deletes the objects although it cannot record that.
			c.wantRejection("helm uninstall shop")
			c.awaitVersion("second")
		},
	}},

	{name: "same-name", exception: exceptSameName, steps: []func(*colleague){
		func(c *colleague) { c.do("helm install shop", c.chart(shopConfig("first"))) },
		func(c *colleague) {
			c.ownerApplies(c.helmChart("shop", shopConfig("second")), "second")
			revision := map[bool]int{false: 2, true: 1}[c.isLimited]
			c.awaitUser("helm status shop", fmt.Sprint("REVISION: ", revision))
		},
	}},
}
