package inspect

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestCheckConfiguration(t *testing.T) {
	const head = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nnodeName: n1\n"
	t.Chdir(t.TempDir())
	for text, want := range map[string]string{
		head: "",
		`{"apiVersion": "holdfast.dev/v1alpha1", "kind": "NodeConfiguration", "nodeName": "n1"}`:       "",
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: 'kind: NodeConfiguration'}}": "",
		head + "apiPrt: 1\n":      "node.yaml: line 4: ",
		head + "apiPort: 70000\n": "node.yaml:4: apiPort: 70000 is not a valid port",
		head + "kubelet:\n  maxPods: 9\n  evictionMaxPodGracePeriod: -1\n":          "node.yaml:6: kubelet.evictionMaxPodGracePeriod -1 must",
		head + "images:\n  mirrors:\n  - registry: a\n  - {}\n":                     "node.yaml:7: images.mirrors[1].endpoints",
		head + "silences: [{object: Host}]\n":                                       "node.yaml:4: silences[0].code",
		head + "security: {encryptionKeyFile: new.key}\n":                           "",
		head + "security: {encryptionKeyFile: node.yaml}\n":                         "line 1 is not a key",
		head + "manifestURL: {url: 'https://a.test', bearerTokenFile: node.yaml}\n": "has several lines",
	} {
		if err := os.WriteFile("node.yaml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := Check(t.Context(), CheckConfig{NodeName: "n1", Paths: []string{"node.yaml"}})
		if err != nil {
			t.Fatal(err)
		}
		isValid := len(got.Problems) == 0 && got.Documents == 1
		if isValid != (want == "") || got.Files != 1 || !strings.Contains(fmt.Sprint(got.Problems), want) {
			t.Errorf("%s: got %+v, want %q", text, got, want)
		}
	}
}
