package nodeconfig

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const fileHeader = "apiVersion: " + APIVersion + "\nkind: " + Kind + "\n"

func TestFileAsSaved(t *testing.T) {
	const text = fileHeader + "nodeName: edge-1\nkubelet:\n  maxPods: 7\n"
	forms := testkit.Pasted(text)
	forms["separators"] = "---\n" + text + "---\n"
	forms["CR"] = strings.ReplaceAll(text, "\n", "\r")
	for form, text := range forms {
		if cfg, err := parse([]byte(text)); err != nil || cfg.NodeName != "edge-1" || cfg.Kubelet.MaxPods != 7 {
			t.Errorf("%s: got the node %q, %v", form, cfg.NodeName, err)
		}
	}
}

func TestErrorsHaveRemedies(t *testing.T) {
	for text, want := range map[string]string{
		"nodeNmae: a":                       `line 3: nodeNmae: unknown field; did you mean "nodeName"?`,
		"xyzzy: a":                          "see docs/reference/configuration.md for the fields",
		"podCidr: a":                        `did you mean "podCIDR"?`,
		"maxPods: 20":                       `it belongs in "kubelet"`,
		"kubelet: {resolveConf: a}":         `did you mean "resolvConf"?`,
		"images:\n  mirors: []":             `line 4: images.mirors: unknown field; did you mean "mirrors"?`,
		"kubelet:\n\tmaxPods: 7":            "not with a tab",
		"kubelet:\n\u00a0maxPods: 7":        "line 4: the line contains a no-break space",
		"backups:\n  schedule: @daily":      "line 4: schedule: not valid YAML: found character that cannot start any token; a value that begins with @",
		"backups:\n  schedule: */5 * * * *": "needs quotes",
		"backups:\n  uploadLimit: 10MB":     "line 4: backups.uploadLimit: expected a quantity, got a string; such as 512Ki, 10Mi",
		"backups:\n  retention: 30d":        "line 4: backups.retention: expected a mapping, got a string; its fields are last,",
		"snapshots:\n  interval: 30d":       "30 days are 720h",
		"notifications:\n  urls: ntfy://a":  `line 4: notifications.urls: expected a list, got a string; begin each item with "- "`,
		// What the decoder accepts remains valid.
		"images: {Mirrors: []}":                                 "",
		"runtimeHandlers: [&a {name: a}, {<<: *a, binary: /b}]": "",
		"silences: [{code: A, object: Pod default/web}]":        "",
	} {
		_, err := parse([]byte(fileHeader + text))
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestErrorsQuoteNoSecret(t *testing.T) {
	load := func(text string) error {
		cfg, err := parse([]byte(fileHeader + text))
		if err == nil {
			_, err = cfg.Complete()
		}
		return err
	}
	for _, valid := range []string{
		"notifications:\n  urls:\n  - ntfy://a.test/hunter2\n  heartbeatURL: https://a.test/hunter2\n",
		"manifestURL:\n  url: https://a.test/?token=hunter2\n  headers:\n    Authorization:\n    - Bearer hunter2\n",
		"manifestURL: {url: \"https://a.test\", headers: {\n  X-Key: [hunter2]\n}}\n",
		"manifestRepository:\n  url: https://a.test/r\n  proxy: http://ann:hunter2@a.test:3128\n",
	} {
		if err := load(valid); err != nil {
			t.Fatal(err)
		}
		for _, text := range testkit.Typos(valid) {
			if err := load(text); strings.Contains(fmt.Sprint(err), testkit.Marker) {
				t.Errorf("%q: got %v", text, err)
			}
		}
	}
}

func TestWarnings(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("token", `"hunter2"`)
	write("env", "A=\"hunter2\" # note\nB=hunter2 # note\n")
	for text, want := range map[string]string{
		"kubelet:\n  containerLogMaxSize: 10m":              "node.yaml:4: kubelet.containerLogMaxSize: is 10 thousandths of a byte; for megabytes, write 10Mi",
		"kubelet: {evictionHard: {memory.available: 200m}}": "write 200Mi",
		"kubelet: {kubeReserved: {memory: '512'}}":          "only 512 bytes",
		"manifestRepository: {maxBytes: 100m}":              "write 100Mi",
		"manifestRepository: {tokenFile: token}":            "in token, the quotes",
		"backups: {environmentFile: env}":                   "in env:2, the comment",

		"kubelet: {kubeReserved: {cpu: 100m, pid: '9', memory: 1.1Gi}, evictionHard: {nodefs.available: 5%, nodefs.inodesFree: '9'}}": "[]",
	} {
		write("node.yaml", fileHeader+text)
		cfg, err := Load("node.yaml")
		warnings := cfg.Warnings("node.yaml")
		if got := fmt.Sprint(warnings); err != nil || len(warnings) > 1 || !strings.Contains(got, want) || strings.Contains(got, testkit.Marker) {
			t.Errorf("%s: got %s, %v; want %q", text, got, err, want)
		}
	}
}
