//go:build full

package e2e

import (
	"encoding/base64"
	"errors"
	"html"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestRemediesOfTools provokes the problems that arise from the owner's use of other tools.
func TestRemediesOfTools(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "sops")
	ownerKey, errOwner := age.GenerateX25519Identity()
	nodeKey, errNode := age.GenerateX25519Identity()
	if err := errors.Join(errOwner, errNode); err != nil {
		t.Fatal(err)
	}
	keyFile := filepath.Join(t.TempDir(), "age.key")
	writeFile(t, keyFile, nodeKey.String())
	n := newNode(t)
	n.flags = configFlags(t, "security: {encryptSecrets: true, sopsRequireMAC: false, sopsAgeKeyFile: "+keyFile+"}")
	n.up()

	n.subtest("sops", func(*testing.T) { testSOPSRemedies(n, ownerKey, nodeKey.Recipient()) })
	n.subtest("a killed Helm", func(*testing.T) { testKilledHelm(n) })
	n.subtest("a cluster's provisioner", func(t *testing.T) {
		n.kubectlIn(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: worn, annotations: {`+localpv.AnnCondition+`: the disk has vanished}},
  spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: `+t.TempDir()+`}}}`, "apply", "-f", "-")
		script := dashboardRemedyOf(n, health.PersistentVolumeFailed)
		n.wantOutput(n.kubectl(strings.Fields(script)[1:]...), "the disk has vanished")
	})
}

func testSOPSRemedies(n *node, ownerKey *age.X25519Identity, nodeKey *age.X25519Recipient) {
	asOwner := "cd " + n.root + "/manifests; export SOPS_AGE_KEY=" + ownerKey.String() + " EDITOR='sed -i s/first/second/'; "
	rules := "creation_rules:\n- encrypted_regex: ^stringData$\n  age: " + ownerKey.Recipient().String()
	const values = "kubectl get secret db -o jsonpath={.data}"
	n.write(".sops.yaml", rules)
	n.write(".plain.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {password: first, spare: x}\n")
	n.write("db.yaml", n.mustShell(asOwner+"sops --encrypt .plain.yaml"))

	n.write(".sops.yaml", rules+","+nodeKey.String())
	n.repair(health.ManifestInvalid, "", "sops ", asOwner+"echo y | sops ", "FILE", "db.yaml")
	n.awaitOutput(values, base64.StdEncoding.EncodeToString([]byte("first")))

	n.mustShell(asOwner + "sed -i /spare:/d db.yaml")
	n.repair(health.SecretModified, "", "sops ", asOwner+"sops ", "FILE", "db.yaml")
	n.awaitOutput(values, base64.StdEncoding.EncodeToString([]byte("second")))
}

// testKilledHelm kills the owner's upgrade of a release that a file declares.
func testKilledHelm(n *node) {
	n.write("shop.yaml", n.inlineChart("shop", configMap("shop", "version: one")))
	n.awaitRelease("shop", "deployed")
	n.holdfast("wait", "shop")

	chart := n.t.TempDir()
	n.mustShell("mkdir " + chart + "/templates")
	writeFile(n.t, chart+"/Chart.yaml", "{apiVersion: v2, name: app, version: 2.0.0}")
	writeFile(n.t, chart+"/templates/app.yaml", hookJob("slow", "helm.sh/hook: pre-upgrade", "sleep, forever", "", ""))
	helm := exec.CommandContext(n.t.Context(), holdfastBin, "--root-dir", n.root, "helm", "upgrade", "shop", chart)
	helm.Env = append(os.Environ(), n.env...)
	if err := helm.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.awaitOutput("kubectl get pods -l app=slow", "Running")
	if err := helm.Process.Kill(); err != nil || helm.Wait() == nil {
		n.t.Fatalf("kill Helm: %v", err)
	}

	n.write("shop.yaml", n.inlineChart("shop", configMap("shop", "version: two")))
	n.repair(health.HelmReleaseBusy, "")
	n.kubectl("delete", "job", "slow") // The node lets a hook end first.
	n.awaitOutput("kubectl get configmap shop -o yaml", "version: two")
	n.awaitRelease("shop", "deployed")
}

// dashboardRemedyOf returns the first command that the dashboard shows after a code. Its user may not read
// the node's status, so it applies the rules for a cluster.
func dashboardRemedyOf(n *node, code health.Code) (script string) {
	n.t.Helper()
	n.kubectl("create", "clusterrole", "viewer", "--verb=get,list,watch", "--resource=nodes,pods,persistentvolumes")
	n.kubectl("create", "clusterrolebinding", "viewer", "--clusterrole=viewer", "--user=viewer")
	kubeconfig := filepath.Join(n.t.TempDir(), "kubeconfig")
	writeFile(n.t, kubeconfig, strings.Replace(n.kubectl("config", "view", "--flatten"), "  user:\n", "  user:\n    as: viewer\n", 1))
	dashboard := browser.StartDashboard(n.t, holdfastBin, "dashboard", "--kubeconfig", kubeconfig)

	remedy := regexp.MustCompile(`(?s)` + string(code) + `.*?<code class="command">([^<]+)`)
	n.eventually("the dashboard shows the remedy", func() error {
		response, err := http.Get(dashboard.URL)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		match := remedy.FindStringSubmatch(string(page))
		if match == nil {
			return errors.Join(err, errors.New(string(page)))
		}
		script = html.UnescapeString(match[1])
		return nil
	})
	return script
}
