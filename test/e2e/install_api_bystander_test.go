//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// guestNamespace is the restricted namespace in which the limited user has the role "edit". The API lists it before
// the owner's namespace, "default".
const guestNamespace = "bystander"

// TestBystander checks that a limited user cannot make the node act for them. An owner takes the same steps on two
// nodes. On one of them the user imitates the node's objects before each step (install_api_bystander_user_test.go). After each step
// the two nodes must look the same outside the user's namespace.
func TestBystander(t *testing.T) {
	t.Parallel()
	alone, imitated := newBystanderNode(t), newBystanderNode(t)

	for i, step := range []struct {
		name    string
		imitate func(*bystanderNode) // may be nil
		run     func(*bystanderNode)
	}{
		{"start", nil, (*bystanderNode).setUp},
		{"installation", (*bystanderNode).imitateNames, (*bystanderNode).install},
		{"edit", (*bystanderNode).imitateObjects, (*bystanderNode).edit},
		{"rollback", (*bystanderNode).imitateObjects, (*bystanderNode).rollBack},
		{"backup", (*bystanderNode).imitateObjects, (*bystanderNode).backUp},
		{"removal", (*bystanderNode).imitateObjects, (*bystanderNode).removeObjects},
		{"restore", nil, (*bystanderNode).restore},
	} {
		var both sync.WaitGroup
		both.Go(func() { alone.subtest(step.name+" alone", func(*testing.T) { step.run(alone) }) })
		both.Go(func() {
			imitated.subtest(step.name+" with the user", func(*testing.T) {
				imitated.step = i
				if step.imitate != nil {
					step.imitate(imitated)
				}
				step.run(imitated)
			})
		})
		both.Wait()
		if t.Failed() {
			return
		}

		// One node may be behind the other. A write or a marker is never forgotten, so waiting hides none.
		alone.eventually("after the "+step.name+", the nodes look the same", func() error {
			if diff := cmp.Diff(alone.observe(), imitated.observe()); diff != "" {
				return errors.New("-alone +with the user\n" + diff)
			}
			return nil
		})
	}

	// The imitations were still there, and the user has lost no file.
	imitated.kubectl("get", "-n", guestNamespace, "pvc/web", "secret/shop", "deployment/web", "replicaset/web-next")
	imitated.wantOutput(read(t, imitated.claimPath(guestNamespace+"/own")+"/marker"), "kept")
}

// A bystanderNode is one of the two nodes of [TestBystander].
type bystanderNode struct {
	*node
	// dir has the audit log, the repository of backups, the user's kubeconfig, and two host directories: "shared", which
	// the owner's application uses, and "private", which no pod may reach.
	dir string
	// step numbers the user's imitations.
	step int
	// backup lists the paths in the repository, once the owner has taken a backup.
	backup []string
}

func newBystanderNode(t *testing.T) *bystanderNode {
	t.Helper()
	host, dir := newIsolatedHost(t), t.TempDir()
	repo := repository{dir: dir + "/repository", passwordFile: dir + "/password"}
	writeFile(t, repo.passwordFile, "correct horse\n")
	for _, name := range []string{"shared", "private"} {
		testkit.Must(t, os.Mkdir(filepath.Join(dir, name), 0o755))
		writeFile(t, filepath.Join(dir, name, "note"), "original")
	}
	return &bystanderNode{node: host.newNode(t, repo.settings(""), "security: {audit: {path: "+dir+"/audit.log}}"), dir: dir}
}

// setUp starts the node, and grants the limited user's account.
func (b *bystanderNode) setUp() {
	b.up()
	b.importBusybox()
	b.kubectl("create", "namespace", guestNamespace)
	b.kubectl("label", "namespace", guestNamespace, "pod-security.kubernetes.io/enforce=restricted")
	b.holdfast("kubeconfig", "--user", "guest", "--role", "edit", "--namespace", guestNamespace, "--server", b.report().API, "--file", b.dir+"/kubeconfig")
}

func clusterRole(name string) string {
	return "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: " + name + "}}\n"
}

// writeApplications writes a version of the owner's three applications. The files of web have a claim, a host directory
// and a cluster-wide object. The chart shop has a generated password, and no data. The chart portal is installed in
// the user's namespace.
func (b *bystanderNode) writeApplications(version string) {
	b.write("web.yaml", b.web(version)+clusterRole("web"))

	const password = "---\n{apiVersion: v1, kind: Secret, metadata: {name: shop}, stringData: {password: '{{ randAlpha 16 }}'}}\n"
	shop := demoWorkload("Deployment", "shop", "", demoImage, "serve", "env: [{name: VERSION, value: "+version+"}]", "")
	b.write("shop.yaml", b.inlineChart("shop", shop+password+clusterRole("shop")))
	b.write("portal.yaml", b.inlineChart("portal", configMap("portal", "version: "+version), "targetNamespace: "+guestNamespace))
}

func (b *bystanderNode) web(version string) string {
	return claimOf("web", "4Mi") + fmt.Sprintf(`---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}, annotations: {backup.holdfast.dev/shared: consistent}},
  spec: {
    volumes: [{name: data, persistentVolumeClaim: {claimName: web}}, {name: shared, hostPath: {path: %s/shared}}],
    containers: [{name: main, image: %q, args: [serve], env: [{name: VERSION, value: %s}],
      volumeMounts: [{name: data, mountPath: /data}, {name: shared, mountPath: /shared}]}]}}}}
`, b.dir, demoImage, version)
}

// awaitVersion waits until the owner's applications are in a state, and run a version.
func (b *bystanderNode) awaitVersion(version, state string) {
	b.t.Helper()
	b.waitForApp("web", version)
	b.waitForApp("shop", version)
	b.awaitOutput("kubectl get configmap portal -o yaml -n "+guestNamespace, version)
	for _, app := range []string{"web", "shop", "portal"} {
		b.awaitState(app, state, "")
	}
}

func (b *bystanderNode) install() {
	b.writeApplications("first")
	b.awaitVersion("first", "Good")
}

func (b *bystanderNode) edit() {
	b.writeApplications("second")
	b.awaitVersion("second", "Good")
}

func (b *bystanderNode) rollBack() {
	for _, app := range []string{"web", "shop", "portal"} {
		b.holdfast("rollback", app)
	}
	b.awaitVersion("first", "RolledBack")
}

func (b *bystanderNode) backUp() {
	writeFile(b.t, b.claimPath("default/web")+"/note", "original")
	b.holdfast("backup", "--now")

	var snapshots []struct{ Paths []string }
	testkit.Must(b.t, json.Unmarshal([]byte(b.mustShell("holdfast restic snapshots --json 2>/dev/null")), &snapshots))
	for _, s := range snapshots {
		b.backup = append(b.backup, s.Paths...)
	}
	for _, v := range b.report().Backups.Volumes {
		b.backup = append(b.backup, v.Name+" "+v.Mode)
	}
}

// removeObjects removes a chart, and the cluster-wide object of the files.
func (b *bystanderNode) removeObjects() {
	b.remove("shop.yaml")
	b.write("web.yaml", b.web("first"))
	for _, object := range []string{"deployment/shop", "clusterrole/shop", "clusterrole/web"} {
		b.awaitAbsent(object)
	}
	b.awaitState("web", "Good", "")
}

func (b *bystanderNode) restore() {
	notes := map[string]string{b.claimPath("default/web"): "original", b.dir + "/shared": "original", b.dir + "/private": "later"}
	for dir := range notes {
		writeFile(b.t, dir+"/note", "later")
	}

	b.holdfast("down")
	b.holdfast("restore", "--latest", "--overwrite")
	b.up()
	b.awaitVersion("first", "RolledBack")

	for dir, want := range notes {
		if got := read(b.t, dir+"/note"); got != want {
			b.t.Errorf("the note in %s: got %q, want %q", dir, got, want)
		}
	}
}

func (b *bystanderNode) claimPath(claim string) string {
	b.t.Helper()
	return b.disk(claim, lifecycle.StateBound).Path
}

// observe describes the node outside the user's namespace, in sorted lines that have nothing random.
func (b *bystanderNode) observe() []string {
	b.t.Helper()
	const object = `{range .items[*]}{.kind} {.metadata.namespace}/{.metadata.name} {.spec.replicas} {.metadata.deletionGracePeriodSeconds} ` +
		`{.metadata.annotations.holdfast\.dev/release-claims}{"\n"}{end}`
	objects := b.kubectl("get", "namespaces,clusterroles,deployments,configmaps,secrets,persistentvolumeclaims", "-A", "-o", "jsonpath="+object)

	lines := sets.New[string]()
	for topic, facts := range map[string][]string{"write": b.writes(), "object": strings.Split(objects, "\n"), "backup": b.backup, "status": b.states()} {
		for _, fact := range facts {
			if !isInGuestNamespace(fact) {
				lines.Insert(topic + ": " + strings.NewReplacer(b.dir, "DIR", b.root, "ROOT").Replace(fact))
			}
		}
	}
	return sets.List(lines)
}

// isInGuestNamespace reports whether a fact is about an object of the user's namespace. Such a fact begins with the
// object's NAMESPACE/NAME or with its path in a backup, or has the name as its second word.
func isInGuestNamespace(fact string) bool {
	words := strings.Fields(strings.TrimPrefix(fact, "/holdfast/claims/"))
	return slices.ContainsFunc(words[:min(2, len(words))], func(word string) bool { return strings.HasPrefix(word, guestNamespace+"/") })
}

// writes returns what the node has changed as the administrator, since its first start.
func (b *bystanderNode) writes() (writes []string) {
	for line := range strings.Lines(read(b.t, b.dir+"/audit.log")) {
		var event auditv1.Event
		if !strings.HasSuffix(line, "\n") {
			break // it is being written
		}
		testkit.Must(b.t, json.Unmarshal([]byte(line), &event))

		isWrite := slices.Contains([]string{"create", "update", "patch", "delete", "deletecollection"}, event.Verb) && !strings.Contains(event.RequestURI, "dryRun")
		if !isWrite || event.User.Username != "kubernetes-admin" || event.ResponseStatus.Code >= 300 {
			continue
		}
		// The user's claims have volumes too, whose names are random.
		if ref := event.ObjectRef; ref.Resource != "persistentvolumes" {
			writes = append(writes, fmt.Sprintf("%s %s/%s %s", ref.Resource, ref.Namespace, ref.Name, event.Verb))
		}
	}
	return writes
}

// states returns the applications with their histories, and the problems.
func (b *bystanderNode) states() (states []string) {
	report := b.report()
	for _, app := range report.Applications {
		states = append(states, fmt.Sprintf("%s is %s at revision %d, with %v and %v", app.Name, app.State, app.Revision, app.Claims, app.HostPaths))
		for _, r := range app.History {
			states = append(states, fmt.Sprintf("%s has the revision %d, which is %s", app.Name, r.Number, r.Outcome))
		}
	}
	for _, p := range slices.Concat(report.Problems, report.Warnings) {
		states = append(states, fmt.Sprintf("%s %s/%s has the problem %s", p.Object.Kind, p.Object.Namespace, p.Object.Name, p.Code))
	}
	return states
}
