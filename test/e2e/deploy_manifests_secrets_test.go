//go:build full

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestNoErrorQuotesASecret breaks each kind of secret input, and searches what the node publishes for the secret.
func TestNoErrorQuotesASecret(t *testing.T) {
	t.Parallel()
	t.Run("files and kustomize", testSecretsOfFiles)
	t.Run("charts and hooks", testSecretsOfCharts)
	t.Run("git", testSecretsInGit)
}

func testSecretsOfFiles(t *testing.T) {
	t.Parallel()
	hook := new(webhook)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/hook" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		hook.mu.Lock()
		defer hook.mu.Unlock()
		_, _ = io.Copy(&hook.received, r.Body)
	}))
	defer server.Close()

	dir := t.TempDir()
	for name, text := range map[string]string{
		"token": `"hunter2"`, "bearer": "'hunter2'", "password": "hunter2 # note", "age": "AGE-SECRET-KEY-1hunter2",
		"env": "AWS_SECRET_ACCESS_KEY: hunter2", "docker": `{"auths": {"a.test": {"auth": "ann:hunter2"}}}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n := newNode(t)
	n.flags = configFlags(t, strings.NewReplacer("DIR", dir, "SERVER", server.URL).Replace(`
notifications: {urls: ["generic+SERVER/hook?key=hunter2"]}
manifestRepository: {url: "SERVER/fleet.git", tokenFile: DIR/token}
manifestURL: {url: "SERVER/pods", bearerTokenFile: DIR/bearer}
images: {dockerConfigFile: DIR/docker, credentials: [{registry: a.test, username: ann, passwordFile: DIR/password},
  {registry: b.test, username: ann, passwordFile: hunter2}]}
backups: {repository: DIR/repository, passwordFile: DIR/password, environmentFile: DIR/env}
security: {encryptSecrets: true, sopsAgeKeyFile: DIR/age}
`))
	published := map[string]string{"up": n.up()}

	staged, count := t.TempDir(), 0
	for name, valid := range map[string]string{
		"secret.yaml":        "apiVersion: v1\nkind: Secret\nmetadata: {name: NAME}\nstringData:\n  password: hunter2\n",
		"kustomization.yaml": "secretGenerator:\n- name: NAME\n  literals:\n  - A=hunter2\n",
		"a.env":              "A=hunter2\n",
	} {
		for _, typo := range testkit.Typos(valid) {
			count++
			id := fmt.Sprintf("case-%d", count)
			if err := os.Mkdir(filepath.Join(staged, id), 0o700); err != nil {
				t.Fatal(err)
			}
			writeFile(t, filepath.Join(staged, id, name), strings.ReplaceAll(typo, "NAME", id))
			if name == "a.env" {
				writeFile(t, filepath.Join(staged, id, "kustomization.yaml"), "secretGenerator: [{name: "+id+", envs: [a.env]}]\n")
			}
		}
	}
	if err := os.CopyFS(filepath.Join(n.root, "manifests"), os.DirFS(staged)); err != nil {
		t.Fatal(err)
	}
	n.write("docker.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: docker}, type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: hunter2}}\n")
	n.waitForFileProblem(health.ManifestInvalid, "docker.yaml", "not a JSON object")
	n.write("sops.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: db}, sops: {age: [{recipient: age1}]}}\n")
	n.waitForFileProblem(health.ManifestInvalid, "sops.yaml", "mistyped key")
	n.waitForFileProblem(health.SettingsSuspicious, n.flags[1], "part of the credential")
	for _, p := range n.report().Warnings {
		if p.Code == health.SettingsPending {
			t.Errorf("got %v without an edit", p)
		}
	}
	published["check"], _ = n.try("check", n.flags[1], staged)
	published["backup"], _ = n.try("backup", "--now")
	published["fetch"], _ = n.try("sources", "fetch")
	n.eventually("the problems are announced", func() error {
		n.report() // evaluates the problems
		return hook.hasReceived("ManifestInvalid")()
	})
	writeFile(t, n.flags[1], "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nsecurity: {encryptionKeyFile: "+strings.Repeat("hunter2", 7)+"}\n")
	n.waitForFileProblem(health.SettingsInvalid, n.flags[1], "security.encryptionKeyFile")
	published["status with a pasted key"], _ = n.try("status", "-o", "json")
	writeFile(t, n.flags[1], "notifications:\n  urls: ntfy://a.test/hunter2\n")
	n.waitForFileProblem(health.SettingsInvalid, n.flags[1], "notifications.urls")

	published["notifications"] = hook.text()
	published["events"] = n.kubectl("get", "events", "--all-namespaces", "-o", "json")
	published["status"], _ = n.try("status", "-o", "json")
	published["sources"], _ = n.try("sources", "-o", "json")
	dashboard := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard")
	for _, page := range []string{"", "sources"} {
		out, _ := run(t, "", "curl", "-sS", "--noproxy", "*", dashboard.URL+page)
		published["dashboard"] += out
	}
	n.stopAgent()
	for _, file := range glob(t, n.root+"/logs/*.*", n.root+"/history/*") {
		text, _ := os.ReadFile(file) // the loop below notices if none can be read
		published[filepath.Base(filepath.Dir(file))] += string(text)
	}

	for _, place := range []string{"check", "events", "status", "dashboard", "logs", "history"} {
		if !strings.Contains(published[place], "case-") {
			t.Errorf("%s has none of the problems:\n%s", place, published[place])
		}
	}
	for place, text := range published {
		if i := strings.Index(text, testkit.Marker); i >= 0 {
			t.Errorf("%s has the secret after: %s", place, text[max(i-300, 0):i])
		}
	}
}
