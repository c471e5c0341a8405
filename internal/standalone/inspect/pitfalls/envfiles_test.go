package pitfalls

import (
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGeneratedVariables(t *testing.T) {
	const (
		secret    = "secretGenerator: [{name: g, envs: [input]}]\n"
		configMap = "configMapGenerator: [{name: g, envs: [input]}]\n"
	)
	for name, test := range map[string]struct{ kustomization, input, value, want string }{
		"plain":             {secret, "# a note\nA=hunter2\n", "hunter2", ""},
		"double quotes":     {secret, "A=\"hunter2\"\n", `"hunter2"`, "data[A]: the quotes count as part of the value"},
		"single quotes":     {configMap, "A='hunter2'\n", "'hunter2'", "data[A]: the quotes count as part of the value"},
		"a comment":         {secret, "A=hunter2 # note\n", "hunter2 # note", "data[A]: the comment counts"},
		"a # in a word":     {secret, "A=hunter2#x\n", "hunter2#x", ""},
		"trailing spaces":   {secret, "A=hunter2  \n", "hunter2  ", "data[A]: a space or an invisible character"},
		"CRLF":              {secret, "A=hunter2\r\n", "hunter2", ""},
		"CRLF, twice":       {secret, "A=hunter2\r\r\n", "hunter2", ""},
		"CR":                {secret, "A=hunter2\rB=x\r", "hunter2", ""},
		"a header":          {secret, "A=Bearer hunter2\n", "Bearer hunter2", ""},
		"a whole file":      {"secretGenerator: [{name: g, files: [A=input]}]\n", "hunter2 # note\n", "hunter2 # note\n", ""},
		"a value in a YAML": {"resources: [input]\n", "{apiVersion: v1, kind: ConfigMap, metadata: {name: g}, data: {A: 'a #b'}}\n", "a #b", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			testkit.WriteFile(t, filepath.Join(dir, "kustomization.yaml"), test.kustomization)
			testkit.WriteFile(t, filepath.Join(dir, "input"), test.input)
			set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Parser: manifest.New(), Kustomize: kustomize.Build})
			testkit.Must(t, err)
			if len(set.Documents) != 1 {
				t.Fatalf("got %d documents, want 1: %v", len(set.Documents), set.Problems)
			}

			var value string
			switch obj := set.Documents[0].Object.(type) {
			case *corev1.ConfigMap:
				value = obj.Data["A"]
			case *corev1.Secret:
				value = string(obj.Data["A"])
			}
			if value != test.value {
				t.Errorf("got the value %q, want %q", value, test.value)
			}

			var got string
			for _, w := range Ineffective(set.Documents) {
				got += w.String()
			}
			if (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
				t.Errorf("got the warnings %q, want %q", got, test.want)
			}
			if strings.Contains(got, "hunter2") {
				t.Errorf("the warning shows the value: %s", got)
			}

			// The state file does not say whether a value is from a manifest.
			d := set.Documents[0]
			restored, err := manifest.New().Restore(d.File, d.Line, d.Written)
			testkit.Must(t, err)
			if got := generatedVariables(restored); len(got) > 0 {
				t.Errorf("got %v for the restored document", got)
			}
		})
	}
}
