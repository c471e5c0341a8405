package kubeconfigfile

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const valid = `apiVersion: v1
kind: Config
current-context: here
clusters: [{name: c, cluster: {server: "https://a.test"}}]
contexts: [{name: here, context: {cluster: c, user: u}}]
users:
- name: u
  user:
    token: hunter2
`

func load(t *testing.T, text string) (*rest.Config, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	config, err := clientcmd.BuildConfigFromFlags("", file)
	if err != nil {
		return nil, Explain(err, file)
	}
	return config, nil
}

func TestKubeconfigAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted(valid) {
		if got, err := load(t, text); err != nil || got.BearerToken != testkit.Marker || got.Host != "https://a.test" {
			t.Errorf("%s: got %v, %v", form, got, err)
		}
	}
}

func TestExplain(t *testing.T) {
	replace := func(from, to string) string { return strings.Replace(valid, from, to, 1) }
	for text, want := range map[string]string{
		valid + "- name: u\n":                                               `duplicate name "u"`,
		"```yaml\n" + valid:                                                 "code fence",
		replace("    token", "\ttoken"):                                     "line 9: indent with spaces",
		replace("token:", "token: a:"):                                      "line 9: mapping values",
		replace("token:", "client-key-data:"):                               "base64",
		replace("token:", "tokenFile:"):                                     "names no file",
		replace("token:", "client-certificate-data: YQ==\n    client-key:"): "names no file",
		replace("token: hunter2", "tokenFile: /missing/token"):              "/missing/token: no such file",
	} {
		_, err := load(t, text)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, testkit.Marker) {
			t.Errorf("%q: got %s, want %q", text, got, want)
		}
	}
	for _, text := range testkit.Typos(valid) {
		if _, err := load(t, text); strings.Contains(fmt.Sprint(err), testkit.Marker) {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
