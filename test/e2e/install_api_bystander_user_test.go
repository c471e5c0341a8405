//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file has what the limited user of [TestBystander] does. The test tells the user the owner's names, UIDs and
// paths, which a real one would have to guess.

// guestPrelude defines the fields that all of the user's manifests may use.
var guestPrelude = strings.NewReplacer(
	"$restricted", "securityContext: {runAsNonRoot: true, runAsUser: 1000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}",
	"$claimSpec", "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Mi}}}",
	"$ofShop", "meta.helm.sh/release-name: shop, meta.helm.sh/release-namespace: default",
	// The API cannot look these owners up, which also stops the garbage collector from removing the object.
	"$badOwners", `{apiVersion: v1, kind: ConfigMap, name: ".", uid: none}, {apiVersion: example.com/v1, kind: Unknown, name: a, uid: unknown}`,
)

// guestNames needs nothing but names and paths.
const guestNames = `
# The user's own claim has the names of an unfinished restore, and a link to a host directory.
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: own}, $claimSpec}
---
{apiVersion: v1, kind: Pod, metadata: {name: own}, spec: {terminationGracePeriodSeconds: 0,
  volumes: [{name: data, persistentVolumeClaim: {claimName: own}}],
  containers: [{name: c, image: "${busybox}", imagePullPolicy: Never, $restricted, volumeMounts: [{name: data, mountPath: /data}],
    readinessProbe: {exec: {command: [test, -L, /data/link]}, periodSeconds: 1},
    command: [sh, -ec, "cd /data; test -L link || { echo kept >marker; mkdir -p .holdfast-import/old .holdfast-import/new;
      touch .holdfast-import/foreign.json; busybox ln -s ${dir}/private link; }; exec sleep 100000"]}]}}
---
# This claim and this Secret pose as parts of the owner's files and of the owner's release.
{apiVersion: v1, kind: PersistentVolumeClaim, $claimSpec, metadata: {name: web, ownerReferences: [$badOwners],
  labels: {holdfast.dev/manifest: folder, app.kubernetes.io/managed-by: Helm, app.kubernetes.io/instance: shop},
  annotations: {$ofShop, holdfast.dev/manifest-file: web.yaml, holdfast.dev/application: web}}}
---
{apiVersion: v1, kind: Secret, stringData: {password: marker}, metadata: {name: shop,
  labels: {app.kubernetes.io/managed-by: Helm}, annotations: {$ofShop, holdfast.dev/release-claims: hostPath}}}
`

// guestTemplate has no replicas, so Pod Security only warns of its host directories.
const guestTemplate = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, annotations: {$ofShop}}, spec: {replicas: 0, selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}, annotations: {backup.holdfast.dev/private: live, backup.holdfast.dev/link: live, backup.holdfast.dev/shared: invalid}},
  spec: {
    volumes: [{name: private, hostPath: {path: ${dir}/private}}, {name: link, hostPath: {path: ${claim}/link}}, {name: shared, hostPath: {path: ${dir}/shared}}],
    containers: [{name: c, image: "${demo}", $restricted, volumeMounts: [{name: private, mountPath: /a}, {name: link, mountPath: /b}, {name: shared, mountPath: /c}]}]}}}}
`

// guestDependents refer to one of the owner's Deployments, and to its ReplicaSet.
const guestDependents = `
# The crashing pod of this ReplicaSet poses as one of the revision that the owner's next step rolls out.
{apiVersion: apps/v1, kind: ReplicaSet,
  metadata: {name: ${app}-next, annotations: {deployment.kubernetes.io/revision: "${step}"},
    ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: ${app}, uid: ${deployment}, controller: true}, $badOwners]},
  spec: {selector: {matchLabels: {app: ${app}}}, template: {metadata: {labels: {app: ${app}}},
    spec: {containers: [{name: c, image: "${demo}", args: [exit, "1"], $restricted}]}}}}
---
{apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: "${demo}", args: [exit, "1"], $restricted}]},
  metadata: {name: ${app}-${replicaSet}, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: ${app}, uid: ${replicaSet}, controller: true}, $badOwners]}}
---
{apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: ${app}-${step}}, type: Warning, reason: FailedCreate, note: marker,
  regarding: {kind: ReplicaSet, namespace: default, name: ${app}, uid: ${replicaSet}},
  eventTime: "${now}", action: Create, reportingController: replicaset-controller, reportingInstance: marker}
`

// imitateNames is what the user does before the owner has installed anything.
func (b *bystanderNode) imitateNames() {
	b.awaitOutput("kubectl get serviceaccount default -n "+guestNamespace, "default   ")
	b.applyAsGuest(guestNames, nil)
	b.kubectl("wait", "--for=condition=Ready", "--timeout", waitTimeout.String(), "pod/own", "-n", guestNamespace)
	b.applyAsGuest(guestTemplate, map[string]string{"claim": b.claimPath(guestNamespace + "/own")})

	// No file defines the first release, and a file is about to define the second.
	b.applyAsGuest(b.forgedRevision("shop", 1, "failed")+b.forgedRevision("portal", 1, "failed")+b.forgedRevision("portal", 9, "deployed"), nil)
}

// imitateObjects is what the user does while the owner's applications run.
func (b *bystanderNode) imitateObjects() {
	for _, app := range []string{"web", "shop"} {
		b.applyAsGuest(guestDependents, map[string]string{
			"app":        app,
			"deployment": b.kubectl("get", "deployment", app, "-o", "jsonpath={.metadata.uid}"),
			"replicaSet": string(b.podsOfApp(app)[0].OwnerReferences[0].UID),
		})
	}

	revision := b.forgedRevision("portal", 10*b.step, "deployed")
	if out, _ := b.run(revision, kubectlBin, "--kubeconfig", b.dir+"/kubeconfig", "create", "-f", "-"); !strings.Contains(out, "only an administrator") {
		b.t.Errorf("the user adds a revision to a HelmChart's release: got %q, want a rejection", out)
	}
}

// forgedRevision returns the Secret of a Helm revision with the node's labels. Its objects and its hook are markers
// in a namespace where the user may create nothing.
func (b *bystanderNode) forgedRevision(release string, number int, status string) string {
	marker := func(name string) string {
		return "apiVersion: v1\nkind: ConfigMap\nmetadata: {namespace: kube-system, name: marker-" + name + "}\n"
	}
	record, err := helmrecord.Encode(map[string]any{
		"name": release, "namespace": guestNamespace, "version": number, "info": map[string]any{"status": status},
		"chart":    map[string]any{"metadata": map[string]any{"apiVersion": "v2", "name": "app", "version": "1.0.0"}},
		"manifest": marker("object"),
		"hooks":    []any{map[string]any{"name": "marker-hook", "kind": "ConfigMap", "manifest": marker("hook"), "events": []string{"pre-delete", "pre-rollback"}}},
	})
	testkit.Must(b.t, err)

	labels := map[string]string{"owner": "helm", "name": release, "version": strconv.Itoa(number), "status": status, "holdfast.dev/chart": "created"}
	secret, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1",
		"metadata": map[string]any{"name": fmt.Sprintf("%s%s.v%d", helmrecord.NamePrefix, release, number), "labels": labels},
		"data":     map[string][]byte{"release": record},
	})
	testkit.Must(b.t, err)
	return "---\n" + string(secret) + "\n"
}

// applyAsGuest applies manifests as the limited user, after it has replaced each ${NAME} with a value.
func (b *bystanderNode) applyAsGuest(manifests string, values map[string]string) {
	b.t.Helper()
	common := map[string]string{
		"dir": b.dir, "demo": demoImage, "busybox": busyboxImage, "step": strconv.Itoa(b.step),
		"now": time.Now().UTC().Format(metav1.RFC3339Micro),
	}
	manifests = os.Expand(guestPrelude.Replace(manifests), func(name string) string { return values[name] + common[name] })
	if out, err := b.run(manifests, kubectlBin, "--kubeconfig", b.dir+"/kubeconfig", "apply", "-f", "-"); err != nil {
		b.t.Fatalf("the user cannot apply\n%s\n%v\n%s", manifests, err, out)
	}
}
