package kustomize

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// manyAliases is YAML whose aliases expand to 100,000 values.
func manyAliases() string {
	text := "a0: &a0 [1,1,1,1,1,1,1,1,1,1]\n"
	for i := range 4 {
		text += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*a%d,", i), 10))
	}
	return text
}

func TestListedFileGetsTheSameVerdict(t *testing.T) {
	const asJSON = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"v": "%s"}}`
	for _, test := range []struct{ name, text, want string }{
		{"a.json", fmt.Sprintf(asJSON, `a\/b \ud83d\ude00 <\n`), "a=a/b \U0001F600 <\n"},
		{"a.json", "\uFEFF" + fmt.Sprintf(asJSON, `\/`), "a=/"},
		{"a.yaml", fmt.Sprintf(asJSON, `\/`), "a=/"},
		{"a.json", fmt.Sprintf(asJSON, `1`) + " # a comment", "JSON has no comments"},
		{"a.yaml", configMap("a", "1") + manyAliases(), "expand to more than 10000 values"},
		{"a.yaml", configMap("a", "1") + "data: {}\n", "duplicate key"},
		{"a.yaml", strings.Replace(configMap("a", "1"), `"1"`, "!secret x", 1), "this tag (!name) is not supported"},
	} {
		for _, content := range []files{{test.name: test.text}, {test.name: test.text, kustomization: "resources: [" + test.name + "]\n"}} {
			set := read(t, content)
			if got := fmt.Sprint(show(set), set.Problems); !strings.Contains(got, test.want) {
				t.Errorf("%q: got %s, want %q", content, got, test.want)
			}
		}
	}
}

func TestAliasLimit(t *testing.T) {
	const plugin = "{apiVersion: builtin, metadata: {name: p}, "
	patch := configMap("a", "2") + manyAliases()
	for kustomizationText, isLimited := range map[string]bool{
		"patches: [{path: f}]":                                                     true,
		"patches: [{patch: " + strconv.Quote(patch) + "}]":                         true,
		"transformers: ['" + plugin + "kind: PatchTransformer, path: f}']":         true,
		"patches: [{path: f}]\nconfigMapGenerator: [{name: g, files: [f]}]":        true,
		"configMapGenerator: [{name: g, files: [f]}]":                              false,
		"generators: ['" + plugin + "kind: ConfigMapGenerator, files: [g.yaml]}']": false,
	} {
		set := read(t, files{kustomization: listsA + kustomizationText + "\n", "a.yaml": configMap("a", "1"), "f": patch, "g.yaml": "{{ no: YAML\n"})
		if got := fmt.Sprint(set.Problems); strings.Contains(got, "expand to more") != isLimited || !isLimited && len(set.Problems) > 0 {
			t.Errorf("%s: got %s, want the limit: %t", kustomizationText, got, isLimited)
		}
	}
}
