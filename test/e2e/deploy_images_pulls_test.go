//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// credentialProvider is a credential provider plugin that returns a fixed password.
const credentialProvider = `#!/bin/sh
cat >>"$ASKED"; echo >>"$ASKED"
echo '{"apiVersion":"credentialprovider.kubelet.k8s.io/v1","kind":"CredentialProviderResponse","cacheKeyType":"Registry","cacheDuration":"0s","auth":{"provided.example":{"username":"ann","password":"secret"}}}'
`

// TestImagePulls pulls from a private registry under two names: without credentials, with an image
// pull secret, and with a credential provider.
func TestImagePulls(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	address, caFile := newRegistry(t)
	dir := t.TempDir()
	write := func(name, text string, mode os.FileMode) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("bin/answering", credentialProvider, 0o755)
	callLog := filepath.Join(dir, "asked")
	providers := write("providers.yaml", `apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: answering
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  matchImages: [provided.example]
  defaultCacheDuration: 1m
  env: [{name: ASKED, value: `+callLog+`}]
  tokenAttributes: {serviceAccountTokenAudience: registry, cacheType: ServiceAccount, requireServiceAccount: true}
`, 0o644)
	config := write("node.yaml", fmt.Sprintf(`apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
images:
  forwardCredentials: true
  mirrors:
  - registry: private.example
    endpoints: [{url: "https://%s", caFile: %s}]
  - registry: provided.example
    endpoints: [{url: "https://%s", caFile: %s}]
`, address, caFile, address, caFile), 0o600)
	up := func(bin string) (string, error) {
		return n.try("up", "--detach", "--config", config, "--node-name", n.name, "--api-port", "0", "--kubelet-port", "0",
			"--image-credential-provider-config", providers, "--image-credential-provider-bin-dir", bin)
	}
	out, err := up(dir) // a missing plugin is only a warning
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if err := containsAll(out, "imageCredentialProviderConfig: "+providers+": providers[0].name: plugin binary: stat "+dir+"/answering"); err != nil {
		t.Error(err)
	}
	n.stopAgent()
	if out, err := up(filepath.Join(dir, "bin")); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	run := func(name, image, more string) {
		n.kubectl("run", name, "--image="+image, "--image-pull-policy=IfNotPresent", `--overrides={"apiVersion":"v1","spec":{`+more+`}}`)
	}
	waits := func(name string) {
		t.Helper()
		n.eventually(name+" waits for its image", func() error {
			return containsAll(n.kubectl("get", "pod", name, "-o", "jsonpath={.status.containerStatuses[*].state.waiting.reason}"), "ImagePull")
		})
	}

	login := base64.StdEncoding.EncodeToString([]byte(registryUser + ":" + registryPassword))
	n.kubectl("create", "secret", "generic", "login", "--type=kubernetes.io/dockerconfigjson",
		`--from-literal=.dockerconfigjson={"auths":{"private.example":{"auth":"`+login+`"}}}`)
	run("nobody", "private.example/app:1", "")
	waits("nobody")
	run("secret", "private.example/app:1", `"imagePullSecrets":[{"name":"login"}]`)
	n.running("secret")
	run("another", "private.example/app:1", "") // the image is present
	waits("another")
	run("plugin", "provided.example/app:1", "")
	n.running("plugin")
	data, err := os.ReadFile(callLog)
	if err != nil {
		t.Fatal(err)
	}
	if err := containsAll(string(data), `"kind":"CredentialProviderRequest"`, `"image":"provided.example/app"`, `"serviceAccountToken":"ey`); err != nil {
		t.Error(err)
	}
	if strings.Contains(string(data), "private.example") {
		t.Error("the plugin was called for an image that it does not match")
	}
	n.kubectl("delete", "pod", "nobody", "secret", "another", "plugin", "--timeout=3m")
}
