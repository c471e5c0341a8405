//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestChartsIgnoreLimitedUsers takes a HelmChart through its life, while a user who may edit its namespace
// writes revisions that list objects of another namespace. That succeeds only before the HelmChart exists.
func TestChartsIgnoreLimitedUsers(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.kubectl("create", "rolebinding", "ci", "--clusterrole=edit", "--user=ci")
	n.awaitOutput("kubectl --as=ci auth can-i create secrets", "yes")

	// Helm would delete the bystander, which an earlier revision lists, as the hook that it seems to be.
	const (
		marker    = "{apiVersion: v1, kind: ConfigMap, metadata: {name: marker, namespace: kube-system}}"
		bystander = "{apiVersion: v1, kind: ConfigMap, metadata: {name: bystander, namespace: kube-system, annotations: {helm.sh/hook: test}}}"
	)
	n.kubectlIn(bystander, "create", "-f", "-")
	bystanderUID := n.kubectl("-n", "kube-system", "get", "configmap/bystander", "-o", "jsonpath={.metadata.uid}")

	secretOf := func(number int) string { return fmt.Sprintf("%sshop.v%d", helmrecord.NamePrefix, number) }
	tryForge := func(number int, status, owner string) (string, error) {
		data, err := helmrecord.Encode(map[string]any{
			"name": "shop", "namespace": "kube-system", "version": number, "info": map[string]any{"status": status},
			"chart":    map[string]any{"metadata": map[string]any{"name": "app", "version": "1.0.0"}},
			"manifest": marker + "\n---\n" + bystander,
			"hooks":    []any{map[string]any{"name": "marker", "kind": "ConfigMap", "manifest": marker, "events": []string{"pre-delete", "pre-rollback"}}},
		})
		testkit.Must(t, err)
		return n.tryKubectl(fmt.Sprintf(`{apiVersion: v1, kind: Secret, type: helm.sh/release.v1, data: {release: %s}, metadata: {name: %s,
  finalizers: [example.com/stay], labels: {owner: %s, name: shop, version: "%d", status: %s, holdfast.dev/chart: created}}}`,
			base64.StdEncoding.EncodeToString(data), secretOf(number), owner, number, status), "--as=ci", "create", "-f", "-")
	}
	forge := func(number int, status, owner string) {
		t.Helper()
		if out, err := tryForge(number, status, owner); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	wantRejection := func(out string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(out, "only an administrator") {
			t.Errorf("got %q, want a rejection", out)
		}
	}
	deployed := func(number int, value string) {
		t.Helper()
		n.awaitOutput("helm list -o json", fmt.Sprintf(`"revision":"%d"`, number), `"status":"deployed"`)
		n.awaitOutput("kubectl get configmap shop -o yaml", "k: "+value)
		n.awaitChartProblem()
	}
	sourceOf := func(template string) string {
		dir := t.TempDir()
		testkit.Must(t, os.Mkdir(filepath.Join(dir, "templates"), 0o755))
		writeFile(t, dir+"/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
		writeFile(t, dir+"/templates/app.yaml", template)
		return dir
	}
	first, second := n.inlineChart("shop", configMap("shop", "k: first")), n.inlineChart("shop", configMap("shop", "k: second"))

	t.Log("the user's own release")
	own := sourceOf(configMap("own", "k: v"))
	for _, command := range [][]string{{"install", "own", own}, {"upgrade", "own", own}, {"rollback", "own"}, {"uninstall", "own"}} {
		n.holdfast(append([]string{"helm", "--kube-as-user=ci"}, command...)...)
	}

	t.Log("an installation over the user's release of the same name")
	n.holdfast("helm", "--kube-as-user=ci", "install", "shop", sourceOf(configMap("shop", "k: users")))
	forge(2, "failed", "other") // it only occupies the name
	forge(3, "pending-upgrade", "helm")
	forge(9, "deployed", "helm")
	n.write("shop.yaml", first)
	deployed(1, "first")
	n.awaitState("shop", "Good", "")
	wantRejection(n.tryKubectl("", "--as=ci", "label", "secret", secretOf(1), "--overwrite", "status=failed"))
	wantRejection(n.tryKubectl("", "--as=ci", "delete", "secret", secretOf(1)))

	t.Log("an upgrade and a rollback")
	wantRejection(tryForge(10, "failed", "helm"))
	n.write("shop.yaml", second)
	deployed(2, "second")
	n.awaitState("shop", "Good", "")
	wantRejection(tryForge(3, "pending-upgrade", "helm"))
	wantRejection(tryForge(3, "failed", "other"))
	n.holdfast("rollback", "shop")
	deployed(3, "first")
	n.awaitState("shop", "RolledBack", "")

	t.Log("the owner's own Helm")
	n.holdfast("helm", "upgrade", "shop", sourceOf(configMap("shop", "k: manual")+configMap("extra", "k: v")))
	deployed(4, "manual")
	n.kubectl("delete", "configmap", "extra")
	n.awaitOutput("kubectl get configmap extra -o yaml", "k: v")
	n.holdfast("helm", "rollback", "shop", "3")
	deployed(5, "first")

	t.Log("a removal")
	n.remove("shop.yaml")
	wantRejection(tryForge(6, "failed", "helm"))
	n.awaitAbsent("configmap/shop")

	if got := n.kubectl("-n", "kube-system", "get", "configmap", "bystander", "marker", "--ignore-not-found", "-o", "jsonpath={..uid}"); got != bystanderUID {
		t.Errorf("got the UIDs %q in kube-system, want only the bystander's, %q", got, bystanderUID)
	}
}
